public import Access
internal import Core
public import EdgeKit
public import ShardAPI

/// The node-wide services that an event loop uses to authenticate clients and to log refusals.
public protocol NodeServices: NodeControl {
  /// Checks credentials on another thread, and passes the result to `EdgeLoop.credentialsChecked`.
  func check(_ credentials: CredentialCheck, number: UInt32, for edge: EdgeLoopID)
  /// nil on a node without access control.
  var passwordGate: (any SharedPasswordGate)? { get }
  /// Calls `EdgeLoop.beginTurn` on the event loop of the turn, but not before this call has returned.
  func deliver(_ turn: PasswordGate.Turn)
  /// Logs the last of `count` refusals with the same reason.
  func report(_ refusal: Refusal, count: Int)
}
