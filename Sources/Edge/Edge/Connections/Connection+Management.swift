internal import Access
internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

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

  func noteDisconnect(_ reason: DisconnectReason) { if disconnectReason == nil { disconnectReason = reason } }

  func endAccess(_ end: AccessEnd) {
    noteDisconnect(end.reason)
    notify(.accessEnded(end))
  }

  func disconnect() {
    endAccess(.disconnected)
    if acceptsProtocol { closeWhenSent() }
  }

  private var filtersOfStream: [Filter] { audience?.filters ?? reader?.filters ?? status.filter.map { [$0] } ?? [] }

  func subscribedFilters(atMost limit: Int) -> (count: Int, filters: [Filter]) {
    // An own audience can have very many filters, which must not be copied.
    if let own = ownAudience?.own {
      let others = subscriber?.otherFilters ?? []
      return (
        own.all.count + others.count,
        Array((own.all.prefix(limit).sorted { $0.bytes.precedes($1.bytes) } + others).prefix(limit))
      )
    }
    let filters = subscriptionSet?.filters.distinct ?? filtersOfStream
    return (filters.count, Array(filters.prefix(limit)))
  }

  func isSubscribed(to topic: Topic) -> Bool {
    topic.bytes.withUnsafeBytes { topic in
      guard let subscriptionSet else { return filtersOfStream.contains { $0.matches(topic) } }
      // A reader uses the index of a client with many subscriptions.
      return LogReader(cursors: subscriptionSet.cursors).interest(in: topic) != .nothing
        || subscriptionSet.subscriber.otherFilters.contains { $0.matches(topic) }
    }
  }

  var lag: (entries: Int, bytes: Int) {
    if let audience {
      return (0, output.pendingBytes + Int(clamping: audience.stream.end - audience.members[memberIndex].position))
    }
    guard let reader, !reader.isParked else { return (0, output.pendingBytes) }
    let entries = positions(onlyKnown: true).reduce(0) { sum, position in
      sum + Int(UInt32(clamping: max(feeds[position.shard].upTo, position.offset).value - position.offset.value))
    }
    return (entries, output.pendingBytes + reader.heldBytes)
  }
}
