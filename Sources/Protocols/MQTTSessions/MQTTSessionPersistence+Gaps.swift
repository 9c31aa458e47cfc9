public import Core
public import MQTT
public import ShardAPI

/// Gap notices. They are sent with QoS 0 and can be lost with the connection. Each notice is therefore stored and sent
/// again, until the client acknowledges something that was sent after it, or disconnects normally.
extension MQTTSessionPersistence {
  /// The maximum number of notices that are stored for a session. Beyond it, the oldest one is not sent again.
  static let maximumPendingGaps = 64
  private static let gapReasons: [ReadGap.Reason] = [.expired, .foreign, .future, .deleted, .restored]

  public func trackGap(_ gap: ReadGap, of shard: ShardID) {
    guard isDurable, let reason = MQTTSessionPersistence.gapReasons.firstIndex(of: gap.reason) else { return }
    if pendingGaps.count == MQTTSessionPersistence.maximumPendingGaps { pendingGaps.removeFirst() }
    let kept = MQTTSessionProgress.Gap(
      reason: UInt8(reason), shard: shard.value, from: gap.from.value, to: gap.to.value, skipped: gap.skipped)
    pendingGaps.append((kept, nil))
  }

  /// Records a delivery that the client will acknowledge.
  public func trackDelivery(_ token: UInt64) {
    for index in pendingGaps.indices where pendingGaps[index].behind == nil { pendingGaps[index].behind = token }
  }

  public func confirmDelivery(_ token: UInt64) {
    if !pendingGaps.isEmpty { pendingGaps.removeAll { $0.behind == token } }
  }

  /// Removes all notices, because the client disconnected normally and has therefore received them.
  public func discardPendingGaps() { pendingGaps.removeAll() }

  /// The notices that may have been lost with an earlier connection.
  public func gaps(of progress: MQTTSessionProgress) -> [(shard: ShardID, gap: ReadGap)] {
    progress.gaps.compactMap { kept in
      guard MQTTSessionPersistence.gapReasons.indices.contains(Int(kept.reason)) else { return nil }
      let gap = ReadGap(
        reason: MQTTSessionPersistence.gapReasons[Int(kept.reason)], from: Offset(kept.from), to: Offset(kept.to),
        skipped: kept.skipped)
      return (ShardID(kept.shard), gap)
    }
  }
}
