internal import Core
internal import EdgeKit
internal import ShardAPI

/// Limits the time that clients take in one turn, for their input, the answers to it, and their readers, and shares it
/// between those who pay for it.
///
/// The time is measured, so it includes work that nobody has thought of. When it is used up, connections wait in the
/// line of their payer: their user, or their machine if they have not signed in. Payers take turns, so more connections
/// do not get a payer more time.
///
/// While the shards cannot keep up with the publishes, the payers that publish much wait too. Otherwise they would fill
/// the queues, and the shards would refuse the messages of everybody.
struct InputTurns {
  /// What a payer can publish during one congestion.
  private static let bytesPerCongestion = 256 << 10

  private let host: any EdgeHost
  private let limit: TimeSpan
  private var waiting = FairQueue<Payer, SlotKey>()
  /// The time of the input that is complete, since `renew`.
  private var used = TimeSpan.zero
  /// When the input began that is being handled.
  private var began: Instant?
  /// What each payer has published since the congestion began. For lookups only.
  private var congestedBytes: [Payer: Int] = [:]
  /// The connections that wait for the end of the congestion.
  private var heldBack: [(payer: Payer, connection: SlotKey)] = []

  init(host: any EdgeHost, limit: TimeSpan) {
    self.host = host
    self.limit = limit
  }

  var waitingCount: Int { waiting.count }
  var isUsedUp: Bool {
    used.nanoseconds + (began.map { (host.readClock() - $0).nanoseconds } ?? 0) >= limit.nanoseconds
  }

  /// Whether the input of a connection may be handled now.
  func admits(_ connection: Connection) -> Bool {
    guard !connection.isWaitingForTurn, !isUsedUp else { return false }
    if hasCongestion, isHeldBack(connection.payer) { return false }
    // The streams of an HTTP/2 connection use its turn.
    return waiting.isEmpty || began != nil || waiting.count(of: connection.payer) == 0
  }

  mutating func add(_ connection: Connection) {
    guard !connection.isWaitingForTurn else { return }
    connection.changeExtras { $0.isWaitingForTurn = true }
    waiting.append(connection.key, for: connection.payer)
    host.requestImmediateTurn()
  }

  mutating func next() -> SlotKey? { waiting.popFirst() }
  mutating func renew() { used = .zero }

  var hasCongestion: Bool { !congestedBytes.isEmpty }

  private func isHeldBack(_ payer: Payer) -> Bool { congestedBytes[payer, default: 0] >= Self.bytesPerCongestion }

  mutating func countDuringCongestion(_ bytes: Int, of connection: Connection) {
    congestedBytes[connection.payer, default: 0] += bytes
  }

  /// Returns whether a connection whose turn has come must wait for the end of the congestion.
  mutating func holdsBack(_ connection: Connection) -> Bool {
    guard hasCongestion, isHeldBack(connection.payer) else { return false }
    heldBack.append((connection.payer, connection.key))
    return true
  }

  mutating func endCongestion() {
    congestedBytes.removeAll()
    for (payer, key) in exchange(&heldBack, with: []) { waiting.append(key, for: payer) }
  }

  /// Returns false if other input is being measured, which includes this one.
  mutating func beginMeasuring() -> Bool {
    guard began == nil else { return false }
    began = host.readClock()
    return true
  }

  mutating func endMeasuring() {
    if let began = began.take() { used.nanoseconds += (host.readClock() - began).nanoseconds }
  }
}

extension Connection {
  var payer: Payer {
    access.digest == nil ? address.machine.payer : access.owner.bytes.withUnsafeBytes { Payer(name: $0) }
  }
}
