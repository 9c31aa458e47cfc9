internal import Access
internal import Core
internal import EdgeKit
internal import Security
internal import ShardAPI

/// Withdraws access from connected clients when the operator changes the rules, or when their credentials expire.
extension AccessService {
  /// How long before its credentials expire a client is told.
  static let warningTime = TimeSpan.seconds(60)

  /// Makes the node's newest rules and lists apply to clients that sign in. It calls no client, so it can run between
  /// reading input and handling it.
  func catchUp() {
    guard case let count = shared.changeCount, count != copiedChanges else { return }
    copiedChanges = count
    let new = shared.state
    let stored = new.stored ?? control?.policy.stored ?? .empty
    control = new.control
    edge.isAccessEnforced = new.control != nil
    control?.policy.stored = stored
    guard exchange(&rulesVersion, with: new.version).ofFiles != new.version.ofFiles else { return }
    grants.filesChanged()
    updateEverybody()
  }

  /// Applies the newest rules and lists to the connected clients too, in a job.
  func applyChanges() {
    catchUp()
    let new = rulesVersion
    let old = exchange(&sweptVersion, with: rulesVersion)
    if new.newest != old.newest { checkAllClients(afterChangeOfFiles: new.ofFiles != old.ofFiles) }
    // Each event loop gets the new rules, but the node has changed only once.
    if new.ofFiles != old.ofFiles, id == EdgeLoopID(0) {
      record(.rulesChanged, "The node uses changed rules, passwords or keys.")
    }
    continueEarlySignIns()
  }

  /// The job continues where it is, and wraps around. If it restarted at each change, frequent changes would keep it
  /// from ever reaching the last clients.
  private func checkAllClients(afterChangeOfFiles: Bool) {
    guard connections.slotCount > 0 else { return }
    let addedSlots = connections.slotCount - exchange(&unchecked.slotCount, with: connections.slotCount)
    if unchecked.countForFiles > 0 {
      unchecked.countForFiles = min(unchecked.slotCount, unchecked.countForFiles + addedSlots)
    }
    if afterChangeOfFiles { unchecked.countForFiles = unchecked.slotCount }
    unchecked.count = unchecked.slotCount
    edge.jobs.start(for: self) { [self] in
      // Clients must lose their access within two seconds, so a step is not limited to a few of them.
      repeat {
        checkNextClient()
        edge.flushWritesIfMany()
      } while unchecked.count > 0 && !edge.jobs.slice.isUsedUp
      return unchecked.count > 0
    }
  }

  private func checkNextClient() {
    let (slot, isForFiles) = (unchecked.next, unchecked.countForFiles > 0)
    unchecked.next = (slot + 1) % unchecked.slotCount
    unchecked.count -= 1
    if isForFiles { unchecked.countForFiles -= 1 }
    if let connection = connections[slot: slot] { applyRules(to: connection, afterChangeOfFiles: isForFiles) }
    if unchecked.count == 0 { unchecked.next = 0 }
    if unchecked.next == 0 { record(exchange(&revokedByRules, with: Revocations())) }
  }

  private func applyRules(to connection: Connection, afterChangeOfFiles: Bool) {
    guard !connection.isClosed, !connection.traits.contains(.isOfNode) else { return }
    if connection.access.digest != nil { applyRules(to: connection.access) } else { connection.setAccess(everybody) }
    let user = connection.access.identity.user
    let hasLostGrants = grants.dropRevoked(of: connection, afterChangeOfFiles: afterChangeOfFiles)
    // Removals from rooms are frequent. They must not cost a look at each subscription of all other users.
    guard afterChangeOfFiles || hasLostGrants || connection.access.isWithdrawn || connection.access.identity.isDevice
    else { return }
    if enforce(on: connection, hasLostGrants: hasLostGrants) { revokedByRules.add(user) }
  }

  /// Returns the access of credentials that were accepted before, if the current rules still accept them. A password
  /// that is still right needs no new check, which takes long.
  func knownAccess(_ digest: CredentialDigest) -> ClientAccess? {
    if let access = known[digest] { applyRules(to: access) }
    return known[digest]
  }

  private func applyRules(to access: ClientAccess) {
    let applied = exchange(&access.rulesVersion, with: rulesVersion.newest)
    guard applied != rulesVersion.newest else { return }
    // A revocation concerns few clients, and determining the permissions of all others would take long.
    if applied >= rulesVersion.ofFiles, control?.policy.stored.leavesUnchanged(access.identity) == true { return }
    guard !update(access) else { return }
    if let digest = access.digest, known[digest] === access { known[digest] = nil }
  }

  /// Determines the permissions by the current rules. Returns whether the credentials are still valid.
  private func update(_ access: ClientAccess) -> Bool {
    guard let control else {
      access.allowEverything()
      return false
    }
    let stored = control.policy.stored
    guard let identity = access.identity.isDevice ? stored.current(access.identity) : access.identity,
      stored.revocation(of: identity) == nil
    else {
      access.end()
      return false
    }
    let isValid =
      !access.isOver && control.accepts(identity) && access.password.map(control.accepts) ?? true
      && control.policy.revocation(of: identity) == nil
    if isValid { update(access, to: identity, by: control) } else { access.withdraw() }
    return isValid
  }

  /// The new identity can end at another time, like the secret of a device that was replaced.
  private func update(_ access: ClientAccess, to identity: Identity, by control: AccessControl) {
    let hasOtherExpiry = access.identity.expiresAt != identity.expiresAt
    access.update(identity, by: control.policy, meters: shared.meters, at: now)
    if hasOtherExpiry { for key in access.connections { connections[key]?.watchExpiry() } }
  }

  /// The application says something new about a client that is connected.
  func replaceIdentity(of access: ClientAccess, with identity: Identity) {
    guard let control else { return }
    update(access, to: identity, by: control)
    enforce(on: access.connections)
  }

  /// Ends what a connection may no longer receive. Returns whether there was anything.
  ///
  /// A client that has only lost grants stays connected even without a subscription, because it can still publish, be
  /// present, and get new grants.
  @discardableResult func enforce(on connection: Connection, hasLostGrants: Bool = false) -> Bool {
    let mayContinue = !connection.access.isOver && connection.hasNeededAccess
    if mayContinue, connection.usesOnlyAllowedTopics { return false }
    let staysAlone = hasLostGrants && !connection.access.isWithdrawn
    let continues =
      mayContinue
      && (connection.subscriptionSet?.continueWithAllowedTopics(evenWithNone: staysAlone)
        ?? connection.continueWithAllowedTopics())
    if !continues { connection.endAccess(connection.access.isOver ? .withdrawn : .revoked) }
    return true
  }

  /// Does the same for several connections, and records it as one event.
  func enforce(on keys: some Sequence<SlotKey>) {
    var revocations = Revocations()
    for key in keys {
      guard let connection = connections[key], !connection.isClosed else { continue }
      let user = connection.access.identity.user
      if enforce(on: connection) { revocations.add(user) }
    }
    record(revocations)
  }

  private func record(_ revocations: Revocations) {
    guard revocations.count > 0 else { return }
    record(
      .accessRevoked, count: revocations.count, user: revocations.user,
      "Connections have lost topics that they may no longer receive.")
  }

  /// Warns the client or ends its access, and requests a visit for the time at which the next of these is due.
  func checkExpiry(of connection: Connection) {
    if !connection.isClosed, grants.dropExpired(of: connection) { enforce(on: connection, hasLostGrants: true) }
    guard isEnforced, let end = connection.access.identity.expiresAt else { return }
    guard end > host.wallTime else {
      // The client's will still needs the permission that it had.
      connection.endAccess(.expired)
      return connection.setAccess(everybody)
    }
    let remaining = Int(min(end.milliseconds - host.wallTime.milliseconds, Int64(Int32.max)))
    let warning = Self.warningTime.milliseconds
    if remaining <= warning, !exchange(&connection.isExpiryAnnounced, with: true) {
      connection.notify(.accessExpires(at: end))
    }
    edge.visits.request(
      Int(connection.key.index), at: now + .milliseconds(remaining > warning ? remaining - warning : remaining))
  }

  /// Visits are planned in monotonic time, so they would be late after the date has moved ahead.
  func noticeChangeOfTime() {
    let offset = host.wallTime.milliseconds - now.nanoseconds / 1_000_000
    guard isEnforced, abs(offset - timeOffset) > 500 else { return }
    timeOffset = offset
    edge.visits.requestAll()
  }
}

/// The connections that have lost something, and the user of one of them.
struct Revocations {
  fileprivate var count = 0
  fileprivate var user: String?

  fileprivate mutating func add(_ name: String?) {
    count += 1
    user = name ?? user
  }
}
