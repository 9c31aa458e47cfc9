internal import Core
internal import EdgeKit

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
}
