internal import Access
internal import Clocks
internal import Core
internal import EdgeKit
internal import Security
internal import ShardAPI

/// Authenticates clients, and keeps their permissions. Without access control, every client may do everything.
///
/// ```
///   signIn ─▶ a password waits for its turn ─▶ identify ─┬─ token, device, or seen before ─▶ ClientAccess ─▶ Connection.access
///                                                        └─ password, or only the application knows them
///                                                              └─▶ a thread of the node ─▶ credentialsChecked ─▶ ClientEvent.signedIn
/// ```
final class AccessService: EdgeService, SignInCommands {
  unowned(unsafe) let edge: EdgeLoop
  let shared: SharedAccess
  let grants: GrantService
  let renewals: RenewalService
  /// The `changeCount` of `shared` when `control` was copied from it.
  var copiedChanges = 0
  var control: AccessControl?
  /// The access of anonymous clients.
  let everybody: ClientAccess
  /// Credentials that were accepted before. Without this, each request would need another check.
  var known: [CredentialDigest: ClientAccess] = [:]
  /// The keys of `known` in the order in which they are examined, and about the memory of each. It can have keys that were
  /// removed.
  private var knownOrder = Queue<(digest: CredentialDigest, bytes: Int)>()
  private var knownBytes = 0
  /// Counts the changes of the files and the stored lists. An element of `known` can have an older number; see
  /// `knownAccess`.
  var rulesVersion = (newest: 0, ofFiles: 0)
  /// The version for which the last sweep was started.
  var sweptVersion = (newest: 0, ofFiles: 0)
  /// The slots of the connections to which the last change, and the last change of the files, was not applied yet.
  var unchecked = (next: 0, count: 0, countForFiles: 0, slotCount: 0)
  /// By how many milliseconds the date was ahead of monotonic time when the visits were planned.
  var timeOffset: Int64 = 0
  var revokedByRules = Revocations()
  private let digestKey: Bytes
  private var pendingChecks = PendingChecks()
  /// By the number of the attempt.
  var waitingPasswords: [UInt64: WaitingPassword] = [:]
  var earlySignIns: [EarlySignIn] = []
  /// Clients whose password was wrong, and when they are told.
  private var refusals: [(at: Instant, connection: SlotKey, reason: String)] = []
  var refusedSignIns = Refusals()
  /// By user; nil for clients that have not signed in.
  var refusedRequests: [Bytes?: Refusals] = [:]
  var nextReportAt = Instant.zero
  /// When the application is asked again. An element no longer counts if its `ClientAccess` has another time.
  private var questionsToRepeat = PriorityQueue<RepeatedQuestion>()
  /// Clients that have exceeded their rate limit. Their input waits.
  var throttled: [SlotKey] = []
  var unlimitedPublish: UnlimitedPublish?

  /// How many known credentials are examined for each new one while they take too much memory, and in each second.
  private static let examinedCredentials = (forEach: 4, perSecond: 2000)
  /// A client with a wrong password waits this long for the answer, so that the time of the check does not show.
  static let refusalDelay = TimeSpan.seconds(1)
  /// How long to wait before asking an application again that did not answer.
  static let retryDelay = TimeSpan.seconds(5)

  init(_ edge: EdgeLoop) {
    self.edge = edge
    var key = ByteBuffer(capacity: 32)
    for _ in 0..<4 { key.append(littleEndian: edge.randomNumber()) }
    digestKey = key.freeze()
    grants = GrantService(edge, digestKey: digestKey)
    renewals = RenewalService(edge, digestKey: digestKey)
    shared = edge.settings.access
    everybody = ClientAccess(.anonymous, .everything, meter: shared.meters.anonymous)
    control = shared.state.control
    updateEverybody()
  }

  func updateEverybody() {
    guard let control else { return everybody.allowEverything() }
    // This also runs while the edge is created, before it has a time. The time only decides which meters are idle.
    everybody.update(.anonymous, by: control.policy, meters: shared.meters, at: .zero)
  }

  /// Whether clients are restricted at all.
  var isEnforced: Bool { edge.isAccessEnforced }

  // MARK: Signing in

  func signIn(_ client: Client, with credentials: Credentials) -> SignInResult? {
    let result = authenticate(client.connection, with: credentials)
    if result == nil { client.connection.awaitCredentialCheck() }
    return result
  }

  /// Finds out who the client is. If the result is nil, the client's protocol receives it later in `signedIn`.
  func authenticate(_ connection: Connection, with sent: Credentials) -> SignInResult? {
    let credentials = control?.recognize(sent) ?? sent
    if lacksLists(for: credentials, of: connection) { return awaitLists(connection, credentials) }
    guard case .password(let user, let password) = credentials, !credentials.isDeviceSecret,
      control?.hasPasswords == true, let gate = nodeServices.passwordGate
    else {
      return identify(connection, by: credentials, nil)
    }
    // A connection that repeats its own password does not guess. After any other password, it loses this shortcut.
    if connection.access.digest == CredentialDigest(credentials, key: digestKey), isCurrent(connection.access) {
      return .accepted(connection.access)
    }
    let attempt = PasswordAttempt(user: user, password: password, from: connection.address.source, key: gate.key)
    return awaitTurn(
      WaitingPassword(connection: connection.key, credentials: credentials, attempt: attempt), gate, connection)
  }

  /// Continues `authenticate` with credentials that may be looked at now.
  func identify(_ connection: Connection, by credentials: Credentials, _ password: AdmittedPassword?) -> SignInResult? {
    guard let control else { return .accepted(everybody) }
    let digest = CredentialDigest(credentials, key: digestKey)
    if let outdatedAt = known[digest]?.renewal?.at, outdatedAt <= now, isUnused(digest) { known[digest] = nil }
    // While the application fails, its last answer keeps connections alive. It admits no new ones.
    if let access = knownAccess(digest), !access.isExpired(at: host.wallTime),
      connection.access === access || !access.isOutdated(at: now)
    {
      return .accepted(access)
    }
    switch control.examine(credentials, at: host.wallTime) {
    case .identity(let identity):
      return .accepted(remember(makeAccess(identity, digest, by: control.policy), as: digest))
    case .refused(let refusal):
      signInRefused(refusal.detail, connection.key, user: refusal.user)
      return .refused(refusal.answer)
    case .notReady: return unavailable("The keys for tokens are not available yet. Try again in a moment.", connection)
    case .check(let check):
      guard pendingChecks.add(check, digest, for: connection.key, from: connection.address, password, at: now) else {
        return unavailable("Too many passwords are being checked. Try again in a moment.", connection)
      }
      startChecks()
    }
    return nil
  }

  func isCurrent(_ access: ClientAccess) -> Bool {
    access.digest.map { knownAccess($0) === access } == true && !access.isExpired(at: host.wallTime)
  }

  private func startChecks() {
    askAgain()
    while let (check, number) = pendingChecks.next(numbered: { edge.requestNumbers.next() }, isConnected: isConnected) {
      nodeServices.check(check, number: number, for: edge.id)
    }
  }

  private func isConnected(_ key: SlotKey) -> Bool { connections[key]?.isClosed == false }

  private func makeAccess(
    _ identity: Identity, _ digest: CredentialDigest, by policy: AccessPolicy, password: PasswordCheck? = nil
  ) -> ClientAccess {
    // Without a name, the connections of all clients with the same token count together.
    let user = identity.user ?? "\u{0}\(identity.tokenDigest ?? "\(digest)")"
    let meter = identity.isSignedIn ? shared.meters.meter(of: user, at: now) : shared.meters.anonymous
    let access = ClientAccess(identity, .nothing, meter: meter, password: password)
    access.update(identity, by: policy, meters: shared.meters, at: now)
    return access
  }

  private func remember(_ access: ClientAccess, as digest: CredentialDigest) -> ClientAccess {
    if knownBytes > settings.credentialCacheBytes { forgetUnused(examining: Self.examinedCredentials.forEach) }
    knownOrder.append((digest, access.identity.memory))
    knownBytes += access.identity.memory
    known[digest] = access
    access.digest = digest
    access.rulesVersion = rulesVersion.newest
    return access
  }

  /// Forgets credentials that no connection uses, if they have expired or the memory is needed.
  private func forgetUnused(examining count: Int) {
    for _ in 0..<min(count, knownOrder.count) {
      let oldest = knownOrder.removeFirst()
      let isNeeded = knownBytes > settings.credentialCacheBytes || edge.pressure.isHigh
      let isWanted = !isNeeded && known[oldest.digest]?.isExpired(at: host.wallTime) == false
      guard !isWanted, isUnused(oldest.digest) else {
        knownOrder.append(oldest)
        continue
      }
      known[oldest.digest] = nil
      knownBytes -= oldest.bytes
    }
  }

  /// Runs once a second, and when the memory is nearly full.
  func trimCaches() {
    forgetUnused(examining: Self.examinedCredentials.perSecond)
    grants.trimCache()
  }

  /// Handles the result of `NodeServices.check`.
  func credentialsChecked(_ number: UInt32, _ result: CredentialResult) {
    catchUp()
    guard let entry = pendingChecks.finish(number), let control else { return }
    defer { startChecks() }
    var password: PasswordCheck?
    if case .password(let check) = entry.check { password = check }
    switch result {
    case .accepted(let identity, let validFor):
      // The files may have changed during the check.
      if let password, !control.accepts(password) { return refuse(entry, password.refusal) }
      if let revocation = control.policy.revocation(of: identity) {
        return refuse(entry, SignInRefusal(PasswordCheck.wrong, revocation, of: identity))
      }
      if let old = knownAccess(entry.digest), old.identity.user.map({ Bytes($0) }) != identity.user.map({ Bytes($0) }) {
        // The credentials belong to somebody else now.
        known[entry.digest] = nil
        old.end()
        enforce(on: old.connections)
      }
      let access =
        known[entry.digest]
        ?? remember(makeAccess(identity, entry.digest, by: control.policy, password: password), as: entry.digest)
      if let validFor, case .application(let credentials) = entry.check {
        access.outdatedAt = now + validFor
        replaceIdentity(of: access, with: identity)
        scheduleQuestion(about: credentials, entry.digest, after: validFor)
      }
      for password in entry.passwords { passwordWasRight(password) }
      for connection in waiting(entry) { connection.finishSignIn(.accepted(access)) }
    case .refused(let reason): refuse(entry, password?.refusal ?? SignInRefusal(reason))
    case .unavailable(let reason):
      if let renewal = known[entry.digest]?.renewal {
        scheduleQuestion(about: renewal.credentials, entry.digest, after: Self.retryDelay)
      }
      for connection in waiting(entry) { connection.finishSignIn(unavailable(reason, connection)) }
    }
  }

  private func refuse(_ entry: PendingChecks.Entry, _ refusal: SignInRefusal) {
    // The words of the application would reveal that the name is not in the password file.
    let reason = entry.passwords.isEmpty ? refusal.answer : PasswordCheck.wrong
    for password in entry.passwords { passwordWasWrong(password) }
    for key in entry.connections {
      signInRefused(refusal.detail, key, user: refusal.user, from: entry.passwords.last?.attempt.source)
    }
    if let access = known.removeValue(forKey: entry.digest) {
      access.end()
      enforce(on: access.connections)
    }
    if case .application(.cookie) = entry.check {
      // A visitor who has not logged in can have a session too, and must not wait for each read of a public topic.
      for connection in waiting(entry) { connection.finishSignIn(.refused(reason)) }
    } else {
      refusals += entry.connections.map { (entry.startedAt + Self.refusalDelay, $0, reason) }
    }
  }

  private func waiting(_ entry: PendingChecks.Entry) -> [Connection] {
    entry.connections.compactMap { connections[$0] }.filter { !$0.isClosed }
  }

  func use(_ access: ClientAccess, for client: Client) throws(Problem) {
    try apply(access, to: client.connection)
    if access.identity.isDevice { edge.registry.deviceSignedIn?(client) }
  }

  func signOut(_ client: Client) { if client.access !== everybody { client.connection.setAccess(everybody) } }
  func enforceAccess(of client: Client) { enforce(on: client.connection) }

  private func apply(_ access: ClientAccess, to connection: Connection) throws(Problem) {
    // Usually, all requests of a connection come from the same user.
    guard connection.access !== access else { return }
    if access.digest != nil { try count(connection, for: access) }
    connection.setAccess(access)
  }

  /// Counts the connection for its new accounts, or for none of them. `setAccess` ends the count for the old ones.
  private func count(_ connection: Connection, for access: ClientAccess) throws(Problem) {
    let old = connection.access
    let isCounted = old.meter === access.meter || !access.identity.isSignedIn
    let limit = isCounted ? nil : try connectionLimit(of: access, for: connection)
    guard access.meter.update({ $0.connect(atMost: limit) }) else {
      throw refusal(connectionProblem(of: access, limit: limit ?? 0), of: access, connection)
    }
    for (index, account) in access.sharedAccounts.enumerated() {
      let isCounted = old.digest != nil && old.sharedAccounts.contains { $0.meter === account.meter }
      let limit = isCounted ? nil : account.limits.connections
      if account.meter.update({ $0.connect(atMost: limit) }) { continue }
      for meter in [access.meter] + access.sharedAccounts.prefix(index).map(\.meter) {
        meter.update { $0.disconnect() }
      }
      throw refusal(account.problem(.connections(limit ?? 0)), of: access, connection)
    }
  }

  private func connectionProblem(of access: ClientAccess, limit: Int) -> Problem {
    if access.limits.connections != nil, let own = access.accounts.first { return own.problem(.connections(limit)) }
    var problem = Problem(
      .tooManyRequests,
      "The account \(access.owner) has reached its quota of \(limit) connections on this node, which follows from"
        + " --max-connections. Close a connection first, or ask the operator to set the limit 'connections'.")
    (problem.limit, problem.account) = (.connections, access.owner.description)
    return problem
  }

  /// How many connections the user may have. Throws if the node has no room for users at all.
  private func connectionLimit(of access: ClientAccess, for connection: Connection) throws(Problem) -> Int? {
    if access.permissions.allows(.server) || !access.countsAsUser { return access.limits.connections }
    // A proxy sends the requests of many users over one connection, which takes no further room. Monitoring must be
    // able to see why a node is full.
    let isNew = connection.isEvictable && !access.isMonitor
    if isNew { edge.connectionBudget.makeRoom(forUser: connection) }
    let share = edge.connectionBudget.shareOfUser
    guard !isNew || (share != nil && !edge.pressure.isHigh) else {
      let limit = share == nil ? "--max-connections" : "--memory"
      let detail =
        "This node is near its \(limit), and admits only servers. Try again later, or connect to another node."
      throw refusal(Problem(.unavailable, detail), of: access, connection)
    }
    return access.limits.connections ?? share ?? ConnectionBudget.smallestShare
  }

  private func refusal(_ problem: Problem, of access: ClientAccess, _ connection: Connection) -> Problem {
    connection.recordRefusal(.limit, problem.detail, user: access.identity.user ?? "")
    if let limit = problem.limit, let account = problem.account {
      edge.refusals.accounts.add(limit, account: account, at: now)
    }
    return problem.asRecorded
  }

  func renew(_ client: Client, with result: SignInResult) throws(Problem) {
    let connection = client.connection
    switch result {
    case .accepted(let access):
      if access.identity.isSameUser(as: connection.access.identity) { return try apply(access, to: connection) }
      throw connection.recorded(Problem(.unauthorized, "The token belongs to another user."))
    case .refused(let reason): throw Problem(.unauthorized, reason).asRecorded
    case .unavailable(let reason): throw Problem(.unavailable, reason).asRecorded
    }
  }

  // MARK: Later

  /// Runs once a second.
  func runMaintenance() {
    let due = refusals.filter { $0.at <= now }
    refusals.removeAll { $0.at <= now }
    for refusal in due {
      guard let connection = connections[refusal.connection], !connection.isClosed else { continue }
      connection.finishSignIn(.refused(refusal.reason))
    }
    trimCaches()
    continueEarlySignIns()
    advancePasswords()
    pendingChecks.removeUnneeded(isConnected: isConnected)
    startChecks()
    resumeThrottled()
    reportRefusals()
    renewals.renewStreams()
  }

  private func scheduleQuestion(about credentials: Credentials, _ digest: CredentialDigest, after span: TimeSpan) {
    known[digest]?.renewal = (credentials, now + span)
    questionsToRepeat.add(RepeatedQuestion(at: now + span, digest: digest))
    // Otherwise obsolete elements could remain for a day.
    guard questionsToRepeat.count > 3 * known.count else { return }
    questionsToRepeat = PriorityQueue()
    for (digest, access) in known {
      if let at = access.renewal?.at { questionsToRepeat.add(RepeatedQuestion(at: at, digest: digest)) }
    }
  }

  /// Asks the application again about clients that are still connected, and forgets the others. The oldest answers come
  /// first.
  private func askAgain() {
    while pendingChecks.acceptsRenewal, let due = questionsToRepeat.first, due.at <= now {
      questionsToRepeat.removeFirst()
      guard let renewal = knownAccess(due.digest)?.renewal, renewal.at == due.at else { continue }
      if isUnused(due.digest) {
        known[due.digest] = nil
      } else {
        // Until the answer arrives, the earlier one counts.
        scheduleQuestion(about: renewal.credentials, due.digest, after: Self.retryDelay)
        pendingChecks.addRenewal(of: renewal.credentials, due.digest, at: now)
      }
    }
  }

  private func isUnused(_ digest: CredentialDigest) -> Bool {
    guard let index = known.index(forKey: digest) else { return true }
    return isKnownUniquelyReferenced(&known.values[index])
  }

  private func resumeThrottled() {
    let clients = throttled
    throttled.removeAll()
    for key in clients {
      guard let connection = connections[key], !connection.isClosed else { continue }
      connection.isThrottled = false
      connection.throttleIfNeeded()
      connection.notify(.throttleChecked)
      if connection.acceptsInput { edge.resumeReading(connection) }
    }
  }
}

private struct RepeatedQuestion: Comparable {
  let at: Instant
  let digest: CredentialDigest

  static func < (a: Self, b: Self) -> Bool { a.at < b.at }
}

extension Identity {
  /// The approximate memory that the edge needs to remember this identity and its permissions.
  fileprivate var memory: Int {
    let texts = claims.values.joined().map(\.utf8.count) + permissions.map { 3 * $0.description.utf8.count }
    return texts.reduce(1536 + 128 * claims.count + claims.keys.reduce(0) { $0 + $1.count }) { $0 + 64 + $1 }
  }
}
