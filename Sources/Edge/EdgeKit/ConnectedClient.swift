/// What happens to a client that is marked as connected.
public enum ClientChange {
  case connected
  /// The client still has its protocol, its user and its subscriptions.
  case disconnected(DisconnectReason)
}

public enum DisconnectReason: String, CaseIterable, Sendable {
  /// The client has said in its protocol that it leaves.
  case clientLeft = "client-left"
  /// The connection was closed without that, or has failed.
  case connectionClosed = "connection-closed"
  case keepAliveTimeout = "keep-alive-timeout"
  /// Another connection uses the client's identifier, or its session was removed.
  case takenOver = "taken-over"
  case protocolError = "protocol-error"
  /// The client has received nothing for `--write-timeout`.
  case writeTimeout = "write-timeout"
  /// Its user has exceeded `--user-memory`.
  case memoryLimit = "memory-limit"
  case accessRevoked = "access-revoked"
  case accessExpired = "access-expired"
  case administrator
  case draining
  /// The node has ended the connection for another reason, for example because its topics are closed.
  case closedByNode = "closed-by-node"
}
