internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

/// Limits the time that clients take in one turn, for their input, the answers to it, and their readers, and shares it
/// between those who pay for it.
///
/// When the time is used up, connections wait in the line of their payer: their user, or their machine if they have not
/// signed in. Payers take turns, so more connections do not get a payer more time.
/// Addresses are free, so all machines together get only every second turn while users wait.
///
/// While the shards cannot keep up with the publishes, the payers that publish much wait too. Otherwise they would fill
/// the queues, and the shards would refuse the messages of everybody.
struct InputTurns {
  /// What a payer can publish during one congestion.
  private static let bytesPerCongestion = 256 << 10

  private let host: any EdgeHost
  let slice: TimeSlice
  private var users = FairQueue<Payer, SlotKey>()
  private var machines = FairQueue<Payer, SlotKey>()
  private var isTurnOfUsers = true
  /// What each payer has published since the congestion began. For lookups only.
  private var congestedBytes: [Payer: Int] = [:]
  /// The connections that wait for the end of the congestion.
  private var heldBack: [(payer: Payer, isUser: Bool, connection: SlotKey)] = []

  init(host: any EdgeHost, limit: TimeSpan) {
    self.host = host
    slice = TimeSlice(limit, clock: host.readClock)
  }

  var waitingCount: Int { users.count + machines.count }
  var isUsedUp: Bool { slice.isUsedUp }

  /// Whether the input of a connection may be handled now.
  func admits(_ connection: Connection) -> Bool {
    guard !connection.isWaitingForTurn, !isUsedUp else { return false }
    if hasCongestion, isHeldBack(connection.payer) { return false }
    // The streams of an HTTP/2 connection use its turn.
    guard waitingCount > 0, !slice.isMeasuring else { return true }
    return (connection.isUser ? users.count(of: connection.payer) : machines.count(of: connection.payer)) == 0
  }

  mutating func add(_ connection: Connection) {
    guard !connection.isWaitingForTurn else { return }
    connection.changeExtras { $0.isWaitingForTurn = true }
    append(connection.key, for: connection.payer, isUser: connection.isUser)
    host.requestImmediateTurn()
  }

  private mutating func append(_ key: SlotKey, for payer: Payer, isUser: Bool) {
    if isUser { users.append(key, for: payer) } else { machines.append(key, for: payer) }
  }

  mutating func next() -> SlotKey? {
    defer { isTurnOfUsers.toggle() }
    return isTurnOfUsers ? users.popFirst() ?? machines.popFirst() : machines.popFirst() ?? users.popFirst()
  }

  var hasCongestion: Bool { !congestedBytes.isEmpty }

  private func isHeldBack(_ payer: Payer) -> Bool { congestedBytes[payer, default: 0] >= Self.bytesPerCongestion }

  mutating func countDuringCongestion(_ bytes: Int, of connection: Connection) {
    congestedBytes[connection.payer, default: 0] += bytes
  }

  /// Returns whether a connection whose turn has come must wait for the end of the congestion.
  mutating func holdsBack(_ connection: Connection) -> Bool {
    guard hasCongestion, isHeldBack(connection.payer) else { return false }
    heldBack.append((connection.payer, connection.isUser, connection.key))
    return true
  }

  mutating func endCongestion() {
    congestedBytes.removeAll()
    for (payer, isUser, key) in exchange(&heldBack, with: []) { append(key, for: payer, isUser: isUser) }
  }
}

extension Connection {
  fileprivate var isUser: Bool { access.identity.isSignedIn }
  var payer: Payer { isUser ? access.payer : address.machine.payer }
}
