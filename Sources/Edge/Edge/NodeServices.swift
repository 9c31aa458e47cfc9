public import Access
public import Core
public import Feeds

/// What the edge needs from the whole node. Results are returned through `EdgeReactor.respond(to:type:_:)` unless noted
/// otherwise.
public protocol NodeServices: AnyObject {
  /// Returned through `EdgeReactor.respond(to:status:)`, or through `publishStatus` if the page has no ticket.
  func status(for page: ResponseTicket)
  func metrics(for page: ResponseTicket)
  /// Returned through `publishSysTopics`.
  func sysTopicValues(for edge: EdgeReactorID)
  /// Returned through `EdgeReactor.respond(to:_:)`.
  func runAdminCommand(_ command: AdminCommand, on node: String, for page: ResponseTicket)
  /// Checks whether a broker can be stopped. If not, the reason is returned through `EdgeReactor.respond(to:_:)`.
  func maintenanceReadiness(for page: ResponseTicket, within wait: TimeSpan)
  /// Checks credentials on another thread. Returned through `EdgeReactor.credentialsChecked`.
  func check(_ credentials: CredentialCheck, number: UInt32, for edge: EdgeReactorID)
  /// nil on a node without access control.
  var passwordGate: (any SharedPasswordGate)? { get }
  /// Calls `EdgeReactor.beginTurn` on the event loop of the turn, but not before this call has returned.
  func deliver(_ turn: PasswordGate.Turn)
  /// Calls `EdgeReactor.replaceToken` on all event loops of the node.
  func replaceToken(ofStream number: UInt64, by token: Bytes)
  /// Counts what the user does on all event loops of the node; nil: users have no limits.
  func usage(of user: String) -> (any SharedUserUsage)?
  /// Logs an error that the protocol cannot report to the MQTT client.
  func report(_ refusal: MQTTRejection)
  /// Logs clients that could not sign in.
  func report(_ refusedSignIns: Refusals)
  /// Why the node is not ready; nil if it is.
  var notReadyReason: String? { get }
  /// Whether the node is draining. `/readyz` reports it.
  var isDraining: Bool { get }
}

/// Identifies the HTTP request that waits for a response of the node.
public struct ResponseTicket: Sendable {
  public var edge: EdgeReactorID
  public var ticket: Ticket

  public init(edge: EdgeReactorID, ticket: Ticket) {
    self.edge = edge
    self.ticket = ticket
  }
}
