internal import Core
internal import EdgeKit
internal import Reading

extension Connection {
  func markConnected() {
    guard connectedAt == nil, acceptsProtocol else { return }
    connectedAt = edge.wallTime
    disconnectReason = nil
    // Otherwise a user could publish more by connecting again.
    throttleIfNeeded()
    for changed in edge.registry.clientChanged { changed(self, .connected) }
  }

  /// False once the connection only sends its last output.
  var acceptsProtocol: Bool { !isClosed && session !== edge.closingProtocols[transportIndex] }

  func reportDisconnect() {
    guard connectedAt != nil else { return }
    let reason = disconnectReason ?? (isClosed || peerHasShutDown ? .connectionClosed : .closedByNode)
    for changed in edge.registry.clientChanged { changed(self, .disconnected(reason)) }
  }

  /// Nil unless a plug-in records the subscriptions of this client.
  var subscriptionChanged: ((Client, SubscriptionChange) -> Void)? {
    connectedAt == nil ? nil : edge.registry.subscriptionChanged
  }

  /// Call this when the cursor knows its start, and before it has passed a message.
  func reportStart(of cursor: SubscriptionCursor, isResumed: Bool) {
    guard let subscriptionChanged else { return }
    // With `last`, the start offset is after the first messages. A gap can have moved the offset past the start.
    let start = zip(cursor.shardCursors, cursor.startOffsets).map { Position($0.shard, min($0.offset, $1)) }
    subscriptionChanged(self, .started(cursor.filters, start: start, isResumed: isResumed))
  }

  var sentPositions: [Position] {
    guard let audience else { return positions(onlyKnown: reader?.isParked != true) }
    return zip(audience.shards, edge.reading.offsets(ofMember: self, in: audience)).map { Position($0, $1) }
  }

  func noteDisconnect(_ reason: DisconnectReason) { if disconnectReason == nil { disconnectReason = reason } }

  func endAccess(_ end: AccessEnd) {
    noteDisconnect(end.reason)
    notify(.accessEnded(end))
  }
}
