internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

/// Shares the time of an event loop between its clients.
///
/// One client can send enough requests to keep the loop busy for seconds, while timers and deliveries wait. So each
/// turn has a limited time for input, for the answers to it, and for readers. When that is used up, connections wait
/// for a later turn.
///
/// In a single queue, a user with a thousand connections would get a thousand times as much time as a user with one. So
/// each account has a queue, and the queues are served round-robin. An anonymous client counts as its network. An
/// attacker can have many addresses, so while users wait, all networks together get only every second turn.
///
/// While the shards cannot keep up with the publishes, the accounts that publish much wait too. Otherwise they would fill
/// the queues, and the shards would refuse the messages of everybody.
struct InputTurns {
  /// The bytes that an account can publish while the shards are behind, before it is throttled. A client that sends a
  /// few messages during another client's flood stays below this.
  private static let bytesPerCongestion = 256 << 10

  private let host: any EdgeHost
  let slice: TimeSlice
  private var users = FairQueue<AccountID, SlotKey>()
  private var networks = FairQueue<AccountID, SlotKey>()
  private var isTurnOfUsers = true
  /// What each account has published since the congestion began. For lookups only.
  private var congestedBytes: [AccountID: Int] = [:]
  /// The connections that wait for the end of the congestion.
  private var heldBack: [(account: AccountID, isUser: Bool, connection: SlotKey)] = []

  init(host: any EdgeHost, limit: TimeSpan) {
    self.host = host
    slice = TimeSlice(limit, clock: host.readClock)
  }

  var waitingCount: Int { users.count + networks.count }
  var isUsedUp: Bool { slice.isUsedUp }

  /// Whether the input of a connection may be handled now.
  func admits(_ connection: Connection) -> Bool {
    guard !connection.isWaitingForTurn, !isUsedUp else { return false }
    if hasCongestion, isHeldBack(connection.account.id) { return false }
    // If the slice is already measuring, this is a stream of an HTTP/2 connection that has its turn now. It need not
    // queue a second time.
    guard waitingCount > 0, !slice.isMeasuring else { return true }
    return (connection.isUser ? users.count(of: connection.account.id) : networks.count(of: connection.account.id)) == 0
  }

  mutating func add(_ connection: Connection) {
    guard !connection.isWaitingForTurn else { return }
    connection.changeExtras { $0.isWaitingForTurn = true }
    append(connection.key, for: connection.account.id, isUser: connection.isUser)
    host.requestImmediateTurn()
  }

  private mutating func append(_ key: SlotKey, for account: AccountID, isUser: Bool) {
    if isUser { users.append(key, for: account) } else { networks.append(key, for: account) }
  }

  mutating func next() -> SlotKey? {
    defer { isTurnOfUsers.toggle() }
    return isTurnOfUsers ? users.popFirst() ?? networks.popFirst() : networks.popFirst() ?? users.popFirst()
  }

  var hasCongestion: Bool { !congestedBytes.isEmpty }

  private func isHeldBack(_ account: AccountID) -> Bool {
    congestedBytes[account, default: 0] >= Self.bytesPerCongestion
  }

  mutating func countDuringCongestion(_ bytes: Int, of connection: Connection) {
    congestedBytes[connection.account.id, default: 0] += bytes
  }

  /// Returns whether a connection whose turn has come must wait for the end of the congestion.
  mutating func holdsBack(_ connection: Connection) -> Bool {
    guard hasCongestion, isHeldBack(connection.account.id) else { return false }
    heldBack.append((connection.account.id, connection.isUser, connection.key))
    return true
  }

  mutating func endCongestion() {
    congestedBytes.removeAll()
    for (account, isUser, key) in exchange(&heldBack, with: []) { append(key, for: account, isUser: isUser) }
  }
}

extension Connection {
  fileprivate var isUser: Bool { access.countsAsUser }
}
