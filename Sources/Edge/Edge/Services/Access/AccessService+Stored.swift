internal import Access
internal import Core
internal import EdgeKit

/// A sign-in that waits until the node has received the cluster's revocations and devices.
struct EarlySignIn {
  let connection: SlotKey
  let credentials: Credentials
  let until: Instant
}

/// Delays sign-ins until the node has the cluster's revocations and devices. Without these lists, the node cannot tell
/// whether credentials are valid.
extension AccessService {
  private static let maximumEarlySignIns = 1000
  /// A node that starts usually has the lists within milliseconds. This is enough for an election.
  private static let longestEarlyWait = TimeSpan.seconds(3)
  static let listsAreMissing =
    "The node has not yet received the revocations and devices of its cluster. Try again in a moment."

  /// Whether the sign-in must wait for a list. Status requests do not wait for revocations, because operators must be
  /// able to find out why a cluster is not working.
  func lacksLists(for credentials: Credentials, of connection: Connection) -> Bool {
    guard control?.policy.stored.isComplete == false else { return false }
    if credentials.isDeviceSecret { return true }
    return control?.policy.stored.revocations == nil && !connection.status.onlyInspects
  }

  /// Queues the sign-in until the lists arrive. Returns nil, or `unavailable` if the sign-in cannot wait.
  func awaitLists(_ connection: Connection, _ credentials: Credentials) -> SignInResult? {
    guard earlySignIns.count < Self.maximumEarlySignIns, !settings.isForming else {
      return unavailable(Self.listsAreMissing, connection)
    }
    earlySignIns.append(
      EarlySignIn(connection: connection.key, credentials: credentials, until: now + Self.longestEarlyWait))
    return nil
  }

  /// Finishes the waiting sign-ins whose lists have arrived or whose time is up. It also runs once a second.
  func continueEarlySignIns() {
    for early in exchange(&earlySignIns, with: []) {
      guard let connection = connections[early.connection], !connection.isClosed else { continue }
      if !lacksLists(for: early.credentials, of: connection) {
        if let result = authenticate(connection, with: early.credentials) { connection.finishSignIn(result) }
      } else if early.until <= now {
        connection.finishSignIn(unavailable(Self.listsAreMissing, connection))
      } else {
        earlySignIns.append(early)
      }
    }
  }
}
