public import Core
public import Reading

/// What administrators see of other clients, and do to them.
public protocol AdministrationCommands {
  /// The number of the client's filters, and some of them.
  func filters(of client: Client, atMost limit: Int) -> (count: Int, filters: [Filter])
  func isSubscribed(_ client: Client, to topic: Topic) -> Bool
  /// How many log entries of its shards the client has not reached, and how many bytes wait for it in the node.
  /// Entries from before a restore cannot be counted; see `LogDistance`.
  func lag(of client: Client) -> (entries: Int, bytes: Int, isBeforeRestore: Bool)
  /// For each shard of the client's subscriptions, the position up to which all their messages are in its output.
  func sentPositions(of client: Client) -> [Position]
  /// Ends the connection. The protocol gets the event `accessEnded`, to tell the client.
  func disconnect(_ client: Client)
  /// Records what an administrator has done.
  func record(_ command: String, by administrator: Client)
}

/// What happens to a client that is marked as connected.
public enum ClientChange {
  case connected
  /// The client still has its protocol, its user and its subscriptions.
  case disconnected(DisconnectReason)
}

/// What happens to the subscriptions of a client that is marked as connected.
public enum SubscriptionChange {
  /// The messages after `start` follow. A subscription `isResumed` if a cursor or a session has given its start.
  case started([Filter], start: [Position], isResumed: Bool)
  /// The client stays connected. See `AdministrationCommands.sentPositions`.
  case ended([Filter], sent: [Position])
  case gap(SubscriptionGap)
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
