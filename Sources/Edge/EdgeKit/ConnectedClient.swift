public import Core

/// What administrators see of a client, and can do to it.
public protocol ManagementCommands: ClientState {
  /// Call this when the client is accepted, and stays for more than one request. Only then is it listed, and causes
  /// events. Further calls do nothing.
  func markConnected()
  /// Says why the connection is about to end. The first reason counts.
  func noteDisconnect(_ reason: DisconnectReason)
  /// Ends the connection for an administrator. The protocol gets the event `accessEnded`, to tell the client.
  func disconnect()

  /// The number of the client's filters, and some of them.
  func subscribedFilters(atMost limit: Int) -> (count: Int, filters: [Filter])
  func isSubscribed(to topic: Topic) -> Bool
  /// How many log entries of its shards the client has not reached, and how many bytes wait for it in the node.
  var lag: (entries: Int, bytes: Int) { get }
}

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
