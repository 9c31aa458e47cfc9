public import Core

/// The time of one shard. It is stamped on new entries and decides when something in the shard expires or is due.
///
/// It is the time of the node, unless the newest entry of the shard is later. This happens after most clocks were
/// wrong, or if the data comes from another cluster. The time then continues from that entry at nine tenths of the
/// normal speed until the time of the node has caught up. So it never goes backwards and never stands still, and a
/// lifetime of one minute can take up to 67 seconds.
///
/// A shard that is behind jumps instead. Usually that time has really passed, and running faster would give messages
/// wrong times for days.
public struct ShardClock: Sendable {
  @usableFromInline var time: WallTime
  private var timeSetAt: Instant

  public init(at now: Instant) {
    time = WallTime(milliseconds: 0)
    timeSetAt = now
  }

  /// Advances the clock to the timestamp of one of the shard's entries, if that is later.
  @inlinable public mutating func observe(_ stamp: WallTime, at now: Instant) {
    if stamp > time, stamp > extrapolatedTime(at: now) { set(to: stamp, at: now) }
  }

  /// Returns the current time. Pass nil for `nodeTime` while the time of the node is not confirmed.
  public mutating func read(at now: Instant, nodeTime: WallTime?) -> WallTime {
    let own = extrapolatedTime(at: now)
    guard let nodeTime, nodeTime >= own else { return own }
    set(to: nodeTime, at: now)
    return nodeTime
  }

  @usableFromInline mutating func set(to time: WallTime, at now: Instant) {
    self.time = time
    timeSetAt = now
  }

  /// Returns the time that follows from the last known time alone.
  @usableFromInline func extrapolatedTime(at now: Instant) -> WallTime {
    WallTime(milliseconds: time.milliseconds &+ (now - timeSetAt).nanoseconds / 10 * 9 / 1_000_000)
  }
}
