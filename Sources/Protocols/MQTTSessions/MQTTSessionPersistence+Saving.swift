internal import Core
public import MQTT
internal import ShardAPI

/// Encoding and decoding of the stored state.
extension MQTTSessionPersistence {
  /// Adds the current state of the session to a save. The filters have their new numbers when the cursors are
  /// requested.
  public func fill(
    _ save: inout SessionSave, of channel: borrowing MQTTChannel, subscriptions: () -> [MQTTSessionState.Subscription],
    backlog: [UInt64], cursors makeCursors: () -> [MQTTSessionProgress.SubscriptionCursor]
  ) {
    var bytes = ByteBuffer()
    // The save in progress may fail, so this one also needs the subscriptions. Otherwise it might refer to some that
    // are not stored.
    if hasUnsavedSubscriptions || isSaving {
      let subscriptions = subscriptions()
      setSavedFilters(subscriptions.map(\.subscription.filter))
      MQTTSessionState.encode(subscriptions, into: &bytes)
      save.subscriptions = bytes.withUnsafeBytes { Bytes(copying: $0) }
      bytes.removeAll()
    }
    var progress = MQTTSessionProgress()
    progress.nextPacketIdentifier = channel.nextPacketIdentifier
    progress.doubtfulIdentifiers = channel.doubtfulIdentifiers
    progress.lastNumber = lastNumber
    progress.unreleased = unreleased(of: channel)
    progress.inFlight = channel.messagesInFlight
    progress.backlog = backlog + redeliveries.filter { !$0.wasSent }.map(\.token)
    progress.cursors = makeCursors()
    progress.gaps = pendingGaps.map(\.gap)
    progress.encode(into: &bytes)
    save.progress = bytes.withUnsafeBytes { Bytes(copying: $0) }
  }

  private func unreleased(of channel: borrowing MQTTChannel) -> [MQTTSessionProgress.Unreleased] {
    let accepted = Set(channel.unreleasedIdentifiers)
    return numbers.sorted { $0.key < $1.key }.map { identifier, number in
      MQTTSessionProgress.Unreleased(
        packetIdentifier: identifier, number: number, isAccepted: accepted.contains(identifier))
    }
  }

  /// Restores the stored state of the session. The state is empty until something has been saved.
  public func resume(_ kept: SavedSession) throws(MQTTSessionDecodeError) -> (
    state: MQTTSessionState, progress: MQTTSessionProgress
  ) {
    var state = MQTTSessionState()
    var progress = MQTTSessionProgress()
    // Each part can be missing: an owner that failed before its first save stored neither, and the next one may have
    // stored only one.
    if !kept.subscriptions.isEmpty {
      state.subscriptions = try MQTTSessionState.subscriptions(decoding: kept.subscriptions.bytes)
    }
    if !kept.progress.isEmpty { progress = try MQTTSessionProgress(decoding: kept.progress.bytes) }
    state.nextPacketIdentifier = progress.nextPacketIdentifier
    state.doubtfulIdentifiers = progress.doubtfulIdentifiers
    // If the last owner failed, it may have accepted more messages than are stored here. They are recognised by their
    // numbers.
    state.unreleased = progress.unreleased.filter(\.isAccepted).map(\.packetIdentifier)
    // QoS 1 messages of a group have no position in their token. They are assigned to another member.
    state.inFlight = progress.inFlight.filter { $0.isReceived || MQTTDeliveryToken.position(of: $0.token) != nil }
    for message in progress.unreleased { numbers[message.packetIdentifier] = message.number }
    possiblyPublished = Set(numbers.keys)
    lastNumber = progress.lastNumber
    setSavedFilters(state.subscriptions.map(\.subscription.filter))
    return (state, progress)
  }
}
