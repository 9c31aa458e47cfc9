public import Core

/// Tracks deleted messages that may still be on disk, although no read returns them.
///
/// ```
/// messages are deleted ─▶ `waiting` ─▶ large or old enough: command `eraseDeleted` ─▶ `erasable`
/// ```
public struct Deletions: Hashable, Sendable {
  public struct Waiting: Hashable, Sendable {
    /// The first offset that can belong to a deleted message.
    public var first: Offset
    /// The newest deletion.
    public var last: Offset
    /// The size of the deleted messages.
    public var bytes: UInt64
    /// The time of the oldest deletion.
    public var since: WallTime
  }

  /// The deletions since the last command.
  public internal(set) var waiting: Waiting?
  /// The offsets from which deleted messages can be erased, according to the newest command.
  public internal(set) var erasable: ClosedRange<Offset>?
  /// The number of commands.
  public internal(set) var commands: UInt64 = 0

  init() {}

  /// Adds deleted messages, which are all after `start`. `offset` is the deletion itself.
  mutating func add(bytes: UInt64, after start: Offset, at offset: Offset, _ time: WallTime) {
    let known = waiting ?? Waiting(first: start.next, last: offset, bytes: 0, since: time)
    waiting = Waiting(
      first: min(known.first, start.next), last: offset, bytes: known.bytes &+ bytes, since: known.since)
  }

  mutating func allowErasing(upTo offset: Offset, bytes: UInt64, at time: WallTime) {
    let erased = erasable?.upperBound ?? .zero
    guard offset > erased else { return }
    commands += 1
    erasable = min(erased.next, waiting?.first ?? offset)...offset
    guard let known = waiting, known.first <= offset else { return }
    // Messages were deleted since the leader wrote the command. The next command includes them.
    waiting =
      known.last > offset
      ? Waiting(first: known.first, last: known.last, bytes: known.bytes - min(bytes, known.bytes), since: time) : nil
  }
}
