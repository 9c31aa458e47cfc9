internal import Access
internal import Core
internal import EdgeKit

/// The queue of credential checks that run outside the event loop: password hashes and questions to the operator's
/// application. Clients that send the same credentials share one check.
struct PendingChecks {
  /// Each kind has its own limits, so that none delays the others.
  enum Kind: Int, CaseIterable {
    case password
    /// The application is asked about a new client.
    case question
    /// The application is asked again about clients that are connected.
    case renewal

    /// Passwords are CPU-bound, so they are checked one at a time. The application can answer many questions at once.
    var maximumRunning: Int {
      switch self {
      case .password: 1
      case .question: 48
      case .renewal: 16
      }
    }
  }

  struct Entry {
    let digest: CredentialDigest
    let check: CredentialCheck
    let kind: Kind
    let startedAt: Instant
    /// The clients that wait for the result. Nobody waits if an earlier result is checked again.
    var connections: [SlotKey] = []
    /// One for each of these clients that has sent a password.
    var passwords: [AdmittedPassword] = []
  }

  /// The queue for one kind of check. Client networks are served in turn.
  private struct Line {
    var waiting = FairQueue<RemoteAddress, CredentialDigest>()
    var runningCount = 0

    var count: Int { waiting.count + runningCount }
  }

  /// The limit of the password queue and, separately, of the queue of questions about new clients.
  static let maximum = 1000
  /// Extra places for networks with fewer than 8 waiting checks, so that one network that fills a queue does not lock
  /// out the others.
  private static let reserve = (perNetwork: 8, total: 10_000)

  private var entries: [CredentialDigest: Entry] = [:]
  private var lines = Kind.allCases.map { _ in Line() }
  /// By the number of the check.
  private var running: [UInt32: CredentialDigest] = [:]

  /// Adds a client that waits. Returns false if too much is waiting already.
  mutating func add(
    _ check: CredentialCheck, _ digest: CredentialDigest, for client: SlotKey, from address: RemoteAddress,
    _ password: AdmittedPassword? = nil, at now: Instant
  )
    -> Bool
  {
    if entries[digest] == nil {
      let kind: Kind = if case .password = check { .password } else { .question }
      let hasFew = lines[kind.rawValue].waiting.count(of: address.network) < Self.reserve.perNetwork
      guard lines[kind.rawValue].count < Self.maximum + (hasFew ? Self.reserve.total : 0) else { return false }
      insert(Entry(digest: digest, check: check, kind: kind, startedAt: now), from: address.network)
    }
    entries[digest]?.connections.append(client)
    if let password { entries[digest]?.passwords.append(password) }
    return true
  }

  /// Whether another renewal could start immediately. The others remain due until then.
  var acceptsRenewal: Bool { lines[Kind.renewal.rawValue].count < Kind.renewal.maximumRunning }

  mutating func addRenewal(of credentials: Credentials, _ digest: CredentialDigest, at now: Instant) {
    if entries[digest] == nil {
      insert(Entry(digest: digest, check: .application(credentials), kind: .renewal, startedAt: now), from: .unknown)
    }
  }

  private mutating func insert(_ entry: Entry, from network: RemoteAddress) {
    entries[entry.digest] = entry
    lines[entry.kind.rawValue].waiting.append(entry.digest, for: network)
  }

  /// Returns the next check that can start, and skips those for which nobody waits any more.
  mutating func next(numbered number: () -> UInt32, isConnected: (SlotKey) -> Bool) -> (CredentialCheck, UInt32)? {
    for kind in Kind.allCases {
      while lines[kind.rawValue].runningCount < kind.maximumRunning,
        let digest = lines[kind.rawValue].waiting.popFirst()
      {
        guard let entry = keepIfNeeded(digest, isConnected) else { continue }
        let number = number()
        running[number] = entry.digest
        lines[kind.rawValue].runningCount += 1
        return (entry.check, number)
      }
    }
    return nil
  }

  /// Frees the places of clients that have gone while they waited.
  mutating func removeUnneeded(isConnected: (SlotKey) -> Bool) {
    for index in lines.indices {
      var waiting = exchange(&lines[index].waiting, with: FairQueue())
      waiting.keep { keepIfNeeded($0, isConnected) != nil }
      lines[index].waiting = waiting
    }
  }

  private mutating func keepIfNeeded(_ digest: CredentialDigest, _ isConnected: (SlotKey) -> Bool) -> Entry? {
    if let entry = entries[digest], entry.kind == .renewal || entry.connections.contains(where: isConnected) {
      return entry
    }
    remove(digest)
    return nil
  }

  mutating func finish(_ number: UInt32) -> Entry? {
    guard let digest = running.removeValue(forKey: number), let entry = remove(digest) else { return nil }
    lines[entry.kind.rawValue].runningCount -= 1
    return entry
  }

  @discardableResult private mutating func remove(_ digest: CredentialDigest) -> Entry? {
    entries.removeValue(forKey: digest)
  }
}
