public import Core
public import FeatureKit
public import ShardAPI

/// The MQTT sessions of one shard. The hash of the client identifier selects the shard.
///
/// A session needs no memory for the messages that it misses: they are in the log after its cursor.
public struct SessionTable: FeatureTable {
  public static let feature = FeatureTag.sessions
  /// The maximum number of sessions per shard, and the maximum of their total size.
  public static let maximumCount = 1_000_000
  public static let maximumBytes = 512 << 20
  /// How many sessions one `ownerLost` closes. The leader repeats it while the edge is lost and has any.
  static let sessionsPerLoss = 2048

  private var byClient = PagedTable<StoredSession>()
  /// The number of sessions of each owner, which is the event loop that serves their clients.
  public private(set) var owners: [EdgeIdentity: Int] = [:]
  /// Wills that must be published, oldest first.
  public var dueWills: some RandomAccessCollection<DueWill> { (0..<wills.count).lazy.map { [wills] in wills[$0] } }
  /// The loss of an edge makes very many due at once. An array would move all others for each that is published.
  private var wills = Queue<DueWill>()
  private var pendingWillsByClient: [Bytes: Int] = [:]
  private(set) var willIndex = WillIndex()
  private var lastWill: UInt64 = 0
  /// Counts the sessions, and the size of sessions and due wills.
  private var quota = Quota(count: SessionTable.maximumCount, bytes: SessionTable.maximumBytes)
  /// When the next will is due or the next session expires. May be too early, but never too late. Not part of
  /// snapshots.
  private var earliestDue = WallTime(milliseconds: .max)
  private var sweep = Sweep()

  /// The progress of `dueSessions`, which needs several calls to examine all sessions.
  private struct Sweep {
    var at = 0
    var earliest = WallTime(milliseconds: .max)
  }

  public struct DueWill: Hashable, Sendable {
    public var number: UInt64
    public var client: Bytes
    public var record: Bytes
    /// It decides no command.
    var late: LateWill?

    var amount: Quota.Amount { Quota.Amount(bytes: StoredSession.baseSize + client.count + record.count) }
  }

  public enum Outcome: Equatable, Sendable {
    case done
    /// If the opening has replaced an earlier one, `ended` identifies the earlier one and `heldBy` is its owner.
    case opened(SessionOpened, of: Bytes, ended: SessionClaim?, heldBy: EdgeIdentity?)
  }

  /// The removed sessions whose clients were connected.
  public typealias Removal = [(claim: SessionClaim, holder: EdgeIdentity)]

  public init() {}

  public var count: Int { byClient.count }
  public var connectedCount: Int { owners.values.reduce(0, +) }
  public var newestWill: UInt64 { lastWill }

  public subscript(client: Bytes) -> StoredSession? { client.withUnsafeBytes { byClient[$0] } }

  public mutating func limit(to memory: ShardMemory) { quota.memory = memory.limit(.sessions) }
  public var memory: Int { quota.usedMemory }

  /// Both halves continue from the same `lastWill`, so a late `removeWill` for a will that has moved finds no other.
  public mutating func keep(_ half: ShardHalf) {
    _ = remove { !half.has(name: Bytes(copying: $0)) }
  }

  /// Applies a change that is in the log at `offset`.
  public mutating func apply(_ change: SessionChange, at offset: Offset, time: WallTime) -> Result<Outcome, ShardError>
  {
    switch change {
    case .open(let opening): return open(opening, at: time, offset)
    case .save(let save): return apply(save)
    case .close(let closing): return close(closing, at: time)
    case .saveByPatch(let patches):
      guard let save = patches.applyingPatches(to: self[patches.claim.client]) else { return .failure(.sessionDiffers) }
      return apply(save)
    case .closeByPatch(var closing):
      guard let save = closing.save.applyingPatches(to: self[closing.save.claim.client]) else {
        return .failure(.sessionDiffers)
      }
      closing.save = save
      return close(closing, at: time)
    case .ownerLost(let owner): disconnectAll(of: owner, at: time)
    case .expire(let claim): expire(claim, at: time)
    case .removeWill(let number): removeWill(number)
    }
    return .success(.done)
  }

  /// Whether `owner` still holds the session with the epoch of `claim`.
  public func holds(_ claim: SessionClaim, _ owner: EdgeIdentity) -> Bool {
    guard let session = self[claim.client] else { return false }
    return session.epoch == claim.epoch && session.owner == owner
  }

  // MARK: Opening and closing

  private mutating func open(_ opening: SessionOpening, at time: WallTime, _ offset: Offset) -> Result<
    Outcome, ShardError
  > {
    guard let index = index(of: opening.client) else {
      // The offset is higher than every epoch of the client's earlier sessions, so their owners cannot claim this
      // session.
      var session = StoredSession(
        epoch: offset.value, identity: opening.nonce, nonce: opening.nonce, expiry: opening.expiry)
      session.owner = opening.owner
      session.will = opening.will?.registered(at: time)
      if opening.expiry > 0 { session.terms = opening.terms }
      if let anonymousAccount = quota.memory.anonymousAccount { session.anonymousAccount = anonymousAccount }
      guard quota.allows(session.amount(of: opening.client), for: session.quotaOwner(of: opening.client)) else {
        return .failure(.quotaExceeded)
      }
      insert(opening.client, session)
      return .success(.opened(session.opened, of: opening.client, ended: nil, heldBy: nil))
    }
    var session = byClient[at: index]
    // The request was repeated.
    if session.nonce == opening.nonce, session.owner == opening.owner {
      return .success(.opened(session.opened, of: opening.client, ended: nil, heldBy: nil))
    }
    let holder = session.owner
    let ended = SessionClaim(client: opening.client, epoch: session.epoch)
    // A session that ends with its connection ends now.
    let isOver = session.hasExpired(at: time) || (session.owner != nil && session.expiry == 0)
    let isResumed = !opening.isClean && !isOver
    let dueWill =
      session.isWillDue(onReconnectAt: time, isResumed: isResumed)
      ? session.will.map { nextDueWill($0, of: opening.client) } : nil
    if !isResumed {
      session = StoredSession(
        epoch: session.epoch, identity: opening.nonce, nonce: opening.nonce, expiry: opening.expiry)
      if let anonymousAccount = byClient[at: index].anonymousAccount { session.anonymousAccount = anonymousAccount }
    }
    session.epoch += 1
    session.nonce = opening.nonce
    session.wasPresent = isResumed
    session.wasExact = session.isExact
    session.isExact = false
    session.lastSave = 0
    session.owner = opening.owner
    session.expiry = opening.expiry
    session.will = opening.will?.registered(at: time)
    session.willDue = nil
    if opening.expiry > 0 { session.terms = opening.terms }
    guard mayReplace(index, session, adding: dueWill?.amount.bytes ?? 0) else { return .failure(.quotaExceeded) }
    if var dueWill {
      dueWill.late = LateWill(dueWill.record, takenOverAt: time, by: opening.will)
      add(dueWill)
    }
    replace(index, session)
    return .success(.opened(session.opened, of: opening.client, ended: ended, heldBy: holder))
  }

  private mutating func apply(_ save: SessionSave) -> Result<Outcome, ShardError> {
    guard let index = index(of: save.claim.client), byClient[at: index].epoch == save.claim.epoch,
      byClient[at: index].owner != nil
    else {
      return .failure(.sessionLost)
    }
    var session = byClient[at: index]
    merge(save, into: &session)
    guard mayReplace(index, session) else { return .failure(.quotaExceeded) }
    replace(index, session)
    return .success(.done)
  }

  private func merge(_ save: SessionSave, into session: inout StoredSession) {
    guard save.number > session.lastSave else { return }
    session.lastSave = save.number
    // A session that ends with its connection is never resumed.
    guard session.expiry > 0 else { return }
    if let subscriptions = save.subscriptions { session.subscriptions = subscriptions }
    if let progress = save.progress { session.progress = progress }
  }

  private mutating func close(_ closing: SessionClosing, at time: WallTime) -> Result<Outcome, ShardError> {
    guard let index = index(of: closing.save.claim.client), byClient[at: index].epoch == closing.save.claim.epoch else {
      return .failure(.sessionLost)
    }
    var session = byClient[at: index]
    guard session.owner != nil else {
      if closing.will == .discard, session.will != nil {
        // The owner had timed out, and the will still waits for its delay.
        session.will = nil
        session.willDue = nil
        replace(index, session)
      }
      // Either this request is repeated because the reply was lost, or the owner had timed out, and this save was never
      // stored.
      return closing.save.number <= session.lastSave ? .success(.done) : .failure(.sessionLost)
    }
    merge(closing.save, into: &session)
    // The client has disconnected in any case. Without room, its session remains as it was last saved, as if its edge
    // had failed.
    let isSaved = mayReplace(index, session)
    if !isSaved { session = byClient[at: index] }
    session.expiry = closing.expiry
    // Without a save, the opening was never used, and the session is as exact as before it.
    session.isExact = isSaved && (closing.save.number > 0 || session.wasExact)
    let willDelay: UInt32
    switch closing.will {
    case .discard:
      session.will = nil
      willDelay = 0
    case .publish: willDelay = 0
    case .publishNow:
      session.will = session.will?.approved
      willDelay = 0
    case .delay(let seconds): willDelay = seconds
    }
    disconnect(index, session, willDelay: willDelay, at: time)
    expire(index, at: time, isLate: false)
    return isSaved ? .success(.done) : .failure(.sessionLost)
  }

  private mutating func disconnectAll(of owner: EdgeIdentity, at time: WallTime) {
    var remaining = min(owners[owner] ?? 0, Self.sessionsPerLoss)
    // In reverse order, because removing a session moves the last one to its index.
    for index in (0..<byClient.count).reversed() {
      guard remaining > 0 else { return }
      guard byClient[at: index].owner == owner else { continue }
      disconnect(index, byClient[at: index], willDelay: 0, at: time)
      expire(index, at: time, isLate: true)
      remaining -= 1
    }
  }

  /// Removes the owner and schedules the will, at the earliest after `willDelay` seconds.
  private mutating func disconnect(_ index: Int, _ session: StoredSession, willDelay: UInt32, at time: WallTime) {
    var session = session
    session.owner = nil
    session.disconnectedAt = time
    session.willDue = session.will.map { time.adding(seconds: max(min($0.delay, session.expiry), willDelay)) }
    replace(index, session)
  }

  // MARK: Expiry and wills

  private mutating func expire(_ claim: SessionClaim, at time: WallTime) {
    guard let index = index(of: claim.client), byClient[at: index].epoch == claim.epoch else { return }
    expire(index, at: time, isLate: true)
  }

  /// Queues the will for publishing and removes the session, each if it is due.
  private mutating func expire(_ index: Int, at time: WallTime, isLate: Bool) {
    guard byClient[at: index].isDue(at: time) else { return }
    var session = byClient[at: index]
    if let will = session.will {
      var dueWill = nextDueWill(will, of: byClient.key(at: index))
      if isLate, will.record.isDraft { dueWill.late = LateWill(of: session) }
      add(dueWill)
      session.will = nil
      session.willDue = nil
      replace(index, session)
    }
    if session.hasExpired(at: time) { remove(index) }
  }

  private func nextDueWill(_ will: SessionWill, of client: Bytes) -> DueWill {
    DueWill(number: lastWill &+ 1, client: client, record: will.record)
  }

  private mutating func add(_ will: DueWill) {
    lastWill = will.number
    wills.append(will)
    pendingWillsByClient[will.client, default: 0] += 1
    quota.add(will.amount, for: Owner(of: will.client))
  }

  private mutating func removeWill(_ number: UInt64) {
    guard let index = (0..<wills.count).first(where: { wills[$0].number == number }) else { return }
    let will = wills.remove(at: index)
    release(will)
  }

  /// Stops counting a will that is no longer in `dueWills`.
  private mutating func release(_ will: DueWill) {
    quota.remove(will.amount, for: Owner(of: will.client))
    pendingWillsByClient[will.client] = pendingWillsByClient[will.client].flatMap { $0 > 1 ? $0 - 1 : nil }
  }

  /// Whether a will of an earlier connection of this client may still be unpublished.
  public func hasPendingWill(of client: Bytes) -> Bool { pendingWillsByClient[client] != nil }

  /// Returns sessions that have expired or whose will is due. Examines up to `limit` sessions per call, and none while
  /// nothing is due.
  public mutating func dueSessions(at time: WallTime, examining limit: Int, atMost most: Int) -> [SessionClaim] {
    guard time >= earliestDue else { return [] }
    var claims: [SessionClaim] = []
    let end = min(sweep.at + limit, byClient.count)
    while sweep.at < end, claims.count < most {
      if let due = byClient[at: sweep.at].dueAt {
        sweep.earliest = min(sweep.earliest, due)
        if time >= due {
          let client = byClient.key(at: sweep.at)
          claims.append(SessionClaim(client: client, epoch: byClient[at: sweep.at].epoch))
        }
      }
      sweep.at += 1
    }
    guard sweep.at >= byClient.count else { return claims }
    earliestDue = sweep.earliest
    sweep = Sweep()
    return claims
  }

  private mutating func updateNextDue(_ session: StoredSession) {
    guard let due = session.dueAt else { return }
    earliestDue = min(earliestDue, due)
    // The current pass may have examined this session already.
    sweep.earliest = min(sweep.earliest, due)
  }

  // MARK: Storage

  private func index(of client: Bytes) -> Int? { client.withUnsafeBytes { byClient.index(of: $0) } }

  private mutating func insert(_ client: Bytes, _ session: StoredSession) {
    client.withUnsafeBytes { _ = byClient.insert($0, default: session) }
    quota.add(session.amount(of: client), for: session.quotaOwner(of: client))
    updateNextDue(session)
    willIndex.add(session)
    if let owner = session.owner { owners[owner, default: 0] += 1 }
  }

  private func mayReplace(_ index: Int, _ session: StoredSession, adding bytes: Int = 0) -> Bool {
    let growth = session.size + bytes - byClient[at: index].size
    return growth <= 0
      || quota.allows(Quota.Amount(bytes: growth), for: session.quotaOwner(of: byClient.key(at: index)))
  }

  private mutating func replace(_ index: Int, _ session: StoredSession) {
    let before = byClient[at: index]
    if session.size != before.size {
      let owner = session.quotaOwner(of: byClient.key(at: index))
      quota.add(Quota.Amount(bytes: session.size - before.size), for: owner)
    }
    if before.owner != session.owner {
      if let owner = before.owner { decrementCount(of: owner) }
      if let owner = session.owner { owners[owner, default: 0] += 1 }
    }
    if before.owner != session.owner || before.will != session.will {
      willIndex.remove(before)
      willIndex.add(session)
    }
    byClient[at: index] = session
    updateNextDue(session)
  }

  private mutating func remove(_ index: Int) {
    let session = byClient[at: index]
    let client = byClient.key(at: index)
    quota.remove(session.amount(of: client), for: session.quotaOwner(of: client))
    if let owner = session.owner { decrementCount(of: owner) }
    willIndex.remove(session)
    byClient.remove(at: index)
    // The last session is now at this index, which the current pass may have examined already.
    if index < byClient.count { updateNextDue(byClient[at: index]) }
  }

  private mutating func decrementCount(of owner: EdgeIdentity) {
    guard let count = owners[owner] else { return }
    owners[owner] = count > 1 ? count - 1 : nil
  }

  // MARK: Administration

  public func list(into listing: inout OwnedListing) {
    for index in 0..<count { byClient.withKey(at: index) { listing.offer($0) } }
  }

  func run(_ search: SessionSearch) -> SessionAnswer {
    var found = [SessionSummary]()
    var bytes = 0
    var index = min(count, Int(search.remaining ?? .max))
    let end = max(0, index - SessionSearch.sessionsPerStep)
    while index > end, found.count < OwnedPage.maximumItems, bytes < SessionSearch.bytesPerStep {
      index -= 1
      guard search.isConnected != (byClient[at: index].owner == nil),
        byClient.withKey(at: index, { name in search.texts.contains { $0.occurs(in: name) } })
      else { continue }
      let (client, session) = session(at: index)
      guard let summary = session.summary(of: client, withParts: false) else { continue }
      found.append(summary)
      bytes += client.count
    }
    return .found(found, remaining: UInt32(clamping: index))
  }

  /// Removes sessions. Their wills are discarded, also those that are due.
  public mutating func remove(_ selection: OwnedSelection) -> (count: Int, removal: Removal) {
    let before = count
    let removal = remove { selection.contains($0) }
    return (before - count, removal)
  }

  private mutating func remove(where isRemoved: (_ client: UnsafeRawBufferPointer) -> Bool) -> Removal {
    var removal = Removal()
    // In reverse order, because removing a session moves the last one to its index.
    for index in (0..<count).reversed() where byClient.withKey(at: index, isRemoved) {
      let (client, session) = self.session(at: index)
      if let holder = session.owner { removal.append((SessionClaim(client: client, epoch: session.epoch), holder)) }
      remove(index)
    }
    let due = dueWills
    wills.removeAll()
    for will in due {
      if will.client.withUnsafeBytes(isRemoved) { release(will) } else { wills.append(will) }
    }
    return removal
  }

  // MARK: Snapshots

  public func session(at index: Int) -> (client: Bytes, session: StoredSession) {
    (byClient.key(at: index), byClient[at: index])
  }

  public func snapshot() -> (count: Int, item: (Int) -> Item) {
    func item(at index: Int) -> Item {
      guard index < count else {
        return index - count < wills.count ? .will(wills[index - count]) : .newestWill(lastWill)
      }
      let (client, session) = session(at: index)
      return .session(client: client, session)
    }
    return (count + wills.count + (lastWill > 0 ? 1 : 0), item)
  }

  public mutating func restore(_ item: Item) -> Bool {
    switch item {
    case .session(let client, let session):
      guard index(of: client) == nil else { return false }
      insert(client, session)
    case .will(let will): add(will)
    case .newestWill(let number): lastWill = number
    }
    return true
  }
}
