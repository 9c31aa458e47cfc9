public import Access
internal import Core
public import EdgeKit
public import ShardAPI

/// What the edge needs from the whole node to find out who its clients are.
public protocol NodeServices: NodeControl {
  /// Checks credentials on another thread. Returned through `EdgeReactor.credentialsChecked`.
  func check(_ credentials: CredentialCheck, number: UInt32, for edge: EdgeReactorID)
  /// nil on a node without access control.
  var passwordGate: (any SharedPasswordGate)? { get }
  /// Calls `EdgeReactor.beginTurn` on the event loop of the turn, but not before this call has returned.
  func deliver(_ turn: PasswordGate.Turn)
  /// Logs the last of `count` refusals with the same reason.
  func report(_ refusal: Refusal, count: Int)
}
