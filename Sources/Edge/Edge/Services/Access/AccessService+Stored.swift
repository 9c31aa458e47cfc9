internal import Access
internal import Core
internal import EdgeKit

/// A client that has signed in before the node had the lists of its cluster.
struct EarlySignIn {
  let connection: SlotKey
  let credentials: Credentials
  let until: Instant
}

/// The revocations and devices that the cluster stores. Without them, a node cannot tell whether credentials are valid.
extension AccessService {
  private static let maximumEarlySignIns = 1000
  /// A node that starts usually has the lists within milliseconds. This is enough for an election.
  private static let longestEarlyWait = TimeSpan.seconds(3)
  static let listsAreMissing =
    "The node has not yet received the revocations and devices of its cluster. Try again in a moment."

  /// Operators must be able to find out why a cluster does not work, so the status needs no revocations.
  func lacksLists(for credentials: Credentials, of connection: Connection) -> Bool {
    guard control?.policy.stored.isComplete == false else { return false }
    if credentials.isDeviceSecret { return true }
    return control?.policy.stored.revocations == nil && !connection.status.onlyInspects
  }

  /// Continues like `signIn` when the lists are there.
  func awaitLists(_ connection: Connection, _ credentials: Credentials) -> SignInResult? {
    guard earlySignIns.count < Self.maximumEarlySignIns, !settings.isForming else {
      return unavailable(Self.listsAreMissing, connection)
    }
    earlySignIns.append(
      EarlySignIn(connection: connection.key, credentials: credentials, until: now + Self.longestEarlyWait))
    return nil
  }

  /// Also runs once a second.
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
