public import Core
public import ShardAPI

/// Decides each step of copying the logs of a cluster to a store. It has no connection and no clock: `handle` takes the
/// result of one request, and returns the next request.
///
/// ```
///   resting ─▶ identifying ─▶ surveying ─▶ reading back ─▶ claiming ─▶ finding ends ─▶ starting a chain ─┐
///     ▲  │                                      └──── the chain can be continued ──────────────────────┐ │
///     │  └────────────────────────── with a chain ─────────────────────────▶ copying ◀─────────────────┴─┘
///     └──────────────────── checking ◀──────────── storing ◀───────────────────┘
/// ```
///
/// There is one way to recover. After any failure of the store or any surprise, the archiver drops what it has collected
/// and starts again at `identifying`. So only one path decides who may write, and where the log continues.
///
/// Several commands can run for one cluster. One writes, and the others are spares: they only read the sign of life,
/// and start at `identifying` when it stops changing. That is a guess, because the writer may only be paused. But a log
/// file is created only if its name is free, so a wrong guess does no harm. Whoever finds another's file becomes a spare:
///
/// ```
///   first command    log-41   paused ···················   finds log-42, and becomes a spare
///   second command   spare    no sign for 10 s    log-42   log-43
/// ```
public struct LogArchiver {
  /// What the shell must do next. Each request is answered with the event in its comment, or with `failed`.
  public enum Action {
    /// `answered`. Without an offset, it asks only for the end of the shard's log.
    case ask([(shard: ShardID, after: Offset?)])
    /// `surveyed`. Without a number, the log files are listed from the newest base on.
    case survey(logsFrom: UInt64?)
    /// `read`.
    case read(String)
    /// `written`.
    case write(String, Bytes, mayReplace: Bool)
    /// `triedOverwriting`. Asks the store to create a file that exists, without changing its content.
    case tryOverwriting
    /// `woke`, which may come early.
    case wait(until: Instant)
    case stop
  }

  public enum Event {
    /// A base needs a checkpoint from a pass that began after the base was copied.
    case woke(isStopping: Bool, wantsCheckpoint: Bool)
    case answered(BackupLogs)
    case surveyed(Survey)
    /// Nil if the file does not exist.
    case read(Bytes?)
    /// False if the file exists with another content.
    case written(Bool)
    case triedOverwriting(wasRefused: Bool)
    /// A write that has failed can still have its effect, even later.
    case failed(String)
  }

  /// Who has the lock of a place.
  public enum Lock {
    case own, foreign
    /// Only folders have a lock.
    case unsupported
  }

  /// What a place contains.
  public struct Survey {
    let owner: Bytes?
    let signOfLife: Bytes?
    let bases: [BaseName]
    let lastLog: UInt64?
    let lock: Lock

    public init(owner: Bytes?, signOfLife: Bytes?, bases: [BaseName], lastLog: UInt64?, lock: Lock) {
      (self.owner, self.signOfLife, self.bases, self.lastLog, self.lock) = (owner, signOfLife, bases, lastLog, lock)
    }
  }

  /// What the operator, the metrics and the writer of bases must learn.
  public enum Notice: Equatable {
    /// The chain that the place had at the start; nil if the place was empty.
    case opened(LogChain?, hasBase: Bool)
    /// The cluster of `chain` has answered.
    case answered(at: WallTime, FormatLevel)
    /// The store has all that was acknowledged before this moment, by the cluster's clock and by the shell's.
    case complete(upTo: WallTime, Instant)
    case hole(String)
    /// The place is taken over only if this cluster shows no sign of life.
    case watches(ClusterID)
    case tookOver(from: ClusterID)
    /// Another command writes. This is repeated for each of its signs of life.
    case waitsAsSpare
    /// This command writes from now on.
    case writes
    case failed(String)
  }

  private enum State {
    /// Without a follower, the next round begins by opening the place.
    case resting(LogFollower?)
    case identifying
    /// A cluster that does not answer is surveyed once too, so that the lag is known.
    case surveying(BackupLogs?)
    /// Reads from the newest file back to a checkpoint. `later` has the files after `number`, newest first.
    case readingBack(BackupLogs?, Survey, number: UInt64, later: [LogFile])
    case claiming(BackupLogs, PlaceOwner, previous: ClusterID?, next: UInt64)
    case findingEnds(BackupLogs, ends: [Offset], next: UInt64)
    case startingChain(LogFile)
    /// `backlogSince` is when every shard had been asked once.
    case copying(LogFollower, backlogSince: Instant?)
    case storing(LogFollower, LogFile, backlogSince: Instant?)
    case checkingOwner(LogFollower)
    case checkingNextFile(LogFollower)
    case readingSign
    case tryingToOverwrite
  }

  private enum Role {
    /// The place has not admitted this command yet.
    case starting
    /// Another command may be writing. After a restart, the sign of life is that of the command's own last run.
    case waiting(LifeWatch)
    case writing

    mutating func note(_ sign: Bytes?, readDuring read: ClosedRange<Instant>) -> LifeWatch.Verdict? {
      guard case .waiting(var watch) = self else { return .stopped }
      defer { self = .waiting(watch) }
      return watch.note(sign, readDuring: read)
    }

    mutating func restartWatch() {
      if case .waiting(let watch) = self { self = .waiting(LifeWatch(of: watch.cluster)) }
    }
  }

  /// The time from one `woke` to the next `wait`.
  private struct Round {
    var began = Instant.zero
    var isLast = false
    var wantsCheckpoint = false
    var reopenings = 0
    var surveyedAt = Instant.zero
    /// Why the cluster has not answered a request.
    var failure: String?
  }

  static let interval = TimeSpan.seconds(1)
  /// How often the archiver checks that the cluster still owns the place, and that no other command has written.
  public static let checkInterval = TimeSpan.seconds(4)
  /// After a surprise, the archiver tries again at once. The limit keeps a store that contradicts itself from being
  /// flooded.
  private static let reopeningsPerRound = 3

  /// The end of the log in the store, as last seen.
  public private(set) var chain: LogChain?
  /// See `LogFile.writer`.
  private let writer: UInt64
  private var role = Role.starting
  private var refusesOverwriting = false
  private var state = State.resting(nil)
  private var round = Round()
  private var notices: [Notice] = []
  /// The record under which this command has last been admitted.
  private var owner: PlaceOwner?
  /// The number after the newest log file that this command has seen. Nil until the place has been surveyed.
  private var unseenFrom: UInt64?
  /// The number at which a new chain must start, because of a hole that has been reported.
  private var holeAt: UInt64?
  /// The cluster no longer has the entries for this file. That is no hole if a spare has written the file meanwhile.
  private var suspectedHole: (number: UInt64, reason: String)?
  /// The first file shows this command to another one at once, also while the cluster is idle.
  private var mustWrite = true
  private var checkedAt = Instant.zero
  private let takesLivingPlace: Bool
  /// Watches the owner whose place this command wants to take.
  private var ownerWatch: LifeWatch?

  /// The first event is `woke`. With `isForced`, a successor takes the place even if the owner is still running.
  public init(writer: UInt64, isForced: Bool) { (self.writer, takesLivingPlace) = (writer, isForced) }

  public mutating func takeNotices() -> [Notice] { exchange(&notices, with: []) }

  public mutating func handle(_ event: Event, at now: Instant) throws(PlaceRefusal) -> Action {
    switch (state, event) {
    case (.resting(let follower), .woke(let isStopping, let wantsCheckpoint)):
      round = Round(began: now, isLast: isStopping, wantsCheckpoint: wantsCheckpoint)
      guard case .waiting = role else { return follower.map { beginPass($0) } ?? identify() }
      guard !isStopping else { return .stop }
      state = .readingSign
      return .read(LifeWatch.fileName)

    case (.readingSign, .read(let sign)):
      switch role.note(sign, readDuring: round.began...now) {
      case nil: return rest(nil)
      case .alive: return waitAsSpare()
      case .stopped: return identify()
      }
    case (.tryingToOverwrite, .triedOverwriting(let wasRefused)):
      guard wasRefused else { throw .storeOverwrites }
      refusesOverwriting = true
      return waitAsSpare()

    case (.identifying, .answered(let cluster)): return survey(for: cluster)
    case (.identifying, .failed(let reason)) where unseenFrom == nil:
      round.failure = reason
      return survey(for: nil)
    case (.surveying(let cluster), .surveyed(let place)):
      round.surveyedAt = now
      return try findEndOfLog(cluster, place)
    case (.readingBack(let cluster, let place, let number, let later), .read(let bytes)):
      return try readBack(bytes, number, before: later, cluster, place)
    case (.claiming(let cluster, let record, let previous, let next), .written(true)):
      if let previous, previous != record.cluster { notices.append(.tookOver(from: previous)) }
      return begin(cluster, as: record, next: next)
    case (.findingEnds(let cluster, let ends, let next), .answered(let answer)):
      return addEnds(of: answer, to: ends, cluster, next: next)
    case (.startingChain(let file), .written(true)):
      guard let started = LogChain(after: file) else { preconditionFailure("the first file has no checkpoint") }
      noteWritten(started)
      return beginPass(LogFollower(continuing: started))

    case (.copying(let follower, let since), .answered(let answer)):
      guard answer.cluster == follower.chain.cluster else { return reopen("nodes of two clusters answer") }
      notices.append(.answered(at: answer.time, answer.level))
      return copy(answer, into: follower, backlogSince: since, at: now)
    case (.copying(let follower, let since), .failed(let reason)):
      round.failure = reason
      return copy(nil, into: follower, backlogSince: since, at: now)
    case (.storing(var follower, let file, let since), .written(true)):
      follower.noteStored(file)
      noteWritten(follower.chain)
      return goesOn(follower, backlogSince: since, at: now)
        ? askLogs(follower, backlogSince: since) : check(follower, at: now)

    case (.checkingOwner(let follower), .read(let bytes)) where bytes == owner?.encoded:
      state = .checkingNextFile(follower)
      return .read(LogFile.name(follower.chain.next))
    case (.checkingNextFile(let follower), .read(nil)):
      checkedAt = now
      return endRound(follower)

    case (_, .written(false)), (.checkingOwner, .read), (.checkingNextFile, .read):
      return reopen("another program keeps changing the files of the backup")
    case (_, .failed(let reason)): return fail(reason)
    default: preconditionFailure("the event does not answer the last action")
    }
  }

  // MARK: Recovering

  private mutating func identify() -> Action {
    state = .identifying
    return .ask([(ShardID(0), nil)])
  }

  private mutating func reopen(_ reason: String) -> Action {
    mustWrite = true
    round.reopenings += 1
    return round.reopenings <= Self.reopeningsPerRound ? identify() : fail(reason)
  }

  /// What was collected is read again when the store works, so that it cannot pile up in memory.
  private mutating func fail(_ reason: String) -> Action {
    notices.append(.failed(reason))
    // While the store is down, the other command cannot write a sign of life either.
    ownerWatch?.restart()
    role.restartWatch()
    return rest(nil)
  }

  private mutating func rest(_ follower: LogFollower?) -> Action {
    state = .resting(follower)
    return round.isLast ? .stop : .wait(until: round.began + Self.interval)
  }

  private mutating func survey(for cluster: BackupLogs?) -> Action {
    state = .surveying(cluster)
    return .survey(logsFrom: chain.map { $0.next - 1 })
  }

  private mutating func findEndOfLog(_ cluster: BackupLogs?, _ place: Survey) throws(PlaceRefusal) -> Action {
    if chain != nil, place.lastLog == nil {
      // Somebody has removed the newest files, so the older ones must be listed too.
      chain = nil
      return survey(for: cluster)
    }
    guard let last = place.lastLog ?? place.bases.last?.first else { return try admit(cluster, place, next: 1) }
    guard last + 1 != chain?.next else { return try admit(cluster, place, next: last + 1) }
    state = .readingBack(cluster, place, number: last, later: [])
    return .read(LogFile.name(last))
  }

  private mutating func readBack(
    _ bytes: Bytes?, _ number: UInt64, before later: [LogFile], _ cluster: BackupLogs?, _ place: Survey
  ) throws(PlaceRefusal) -> Action {
    var files = later
    var damage: String?
    do throws(RestoreError) {
      guard let bytes else { throw RestoreError("the file '\(LogFile.name(number))' is missing") }
      let file = try LogFile(number, decoding: bytes)
      files.append(file)
      guard let start = LogChain(after: file) ?? chain?.appending(file) else {
        guard number > 0 else { throw RestoreError("no log file has a checkpoint") }
        state = .readingBack(cluster, place, number: number - 1, later: files)
        return .read(LogFile.name(number - 1))
      }
      chain = try start.appending(later.reversed())
    } catch { (chain, damage) = (nil, "\(error)") }
    return try admit(cluster, place, next: number + UInt64(later.count) + 1, having: files, damage: damage)
  }

  // MARK: Who may write

  /// `files` are the log files that were read on the way, and `damage` is why they form no chain.
  private mutating func admit(
    _ cluster: BackupLogs?, _ place: Survey, next: UInt64, having files: [LogFile] = [], damage: String? = nil
  ) throws(PlaceRefusal) -> Action {
    let stored = try place.owner.map(PlaceOwner.init(decoding:))
    let appeared = files.filter { $0.number >= (unseenFrom ?? .max) && $0.writer != writer }
    if unseenFrom == nil, damage == nil {
      notices.append(.opened(chain, hasBase: (place.bases.last?.first ?? 0) > (chain?.start ?? .max)))
    }
    unseenFrom = next
    guard let cluster else { return fail(round.failure ?? "") }

    let present = stored ?? PlaceOwner(of: place.bases, newest: chain)
    let record: PlaceOwner
    do throws(PlaceRefusal) { record = try present?.admit(cluster) ?? PlaceOwner(first: cluster) } catch {
      // After a disaster, the old nodes or an empty cluster can answer for a while. The owner may come back.
      guard let owner, owner == stored else { throw error }
      return fail("the cluster \(cluster.cluster) answers instead of \(owner.cluster), which this backup belongs to")
    }
    if let former = present?.cluster, former != record.cluster, !takesLivingPlace {
      guard !cluster.hasMetLivingOwner else { throw .ownerLives(cluster.cluster, beside: former) }
      switch watch(former, place) {
      case nil: return rest(nil)
      case .alive: throw .ownerLives(cluster.cluster, beside: former)
      case .stopped: break
      }
    }
    let hasRival = appeared.contains { $0.cluster == cluster.cluster }
    if let waiting = giveWay(in: place, for: cluster.cluster, hasRival: hasRival) { return waiting }
    if let damage {
      reportHole(damage, at: next)
    } else if let suspectedHole, suspectedHole.number == next {
      reportHole(suspectedHole.reason, at: next)
    } else if let chain, chain.cluster != cluster.cluster,
      place.bases.contains(where: { $0.cluster == cluster.cluster })
    {
      reportHole("the cluster \(chain.cluster) had taken over the place", at: next)
    }
    // Old files can be removed from now on, which a full store needs before it takes the record.
    if chain?.cluster == cluster.cluster, present == record {
      notices.append(.answered(at: cluster.time, cluster.level))
    }
    guard record != stored else { return begin(cluster, as: record, next: next) }
    state = .claiming(cluster, record, previous: present?.cluster, next: next)
    return .write(PlaceOwner.fileName, record.encoded, mayReplace: stored != nil)
  }

  private mutating func watch(_ former: ClusterID, _ place: Survey) -> LifeWatch.Verdict? {
    if ownerWatch?.cluster != former {
      ownerWatch = LifeWatch(of: former)
      notices.append(.watches(former))
    }
    let read = round.began...round.surveyedAt
    return ownerWatch?.note(place.signOfLife, readDuring: read)
  }

  /// Returns nil if this command is the one that writes. `hasRival` says that a file of another command has appeared.
  private mutating func giveWay(in place: Survey, for cluster: ClusterID, hasRival: Bool) -> Action? {
    let watch = LifeWatch(of: cluster)
    switch role {
    case .writing:
      guard hasRival || place.lock == .foreign else { return nil }
      role = .waiting(watch)
      return waitAsSpare()
    case .waiting(let known) where known.cluster == cluster:
      let read = round.began...round.surveyedAt
      if role.note(place.signOfLife, readDuring: read) == .alive { return waitAsSpare() }
      if place.lock == .foreign { return fail("another command has locked the folder, but writes nothing; stop it") }
    case .starting, .waiting:
      if place.lock == .foreign || (place.lock == .unsupported && watch.counts(place.signOfLife)) {
        role = .waiting(watch)
        return rest(nil)
      }
    }
    (role, mustWrite) = (.writing, true)
    notices.append(.writes)
    return nil
  }

  private mutating func waitAsSpare() -> Action {
    role.restartWatch()
    // The writer may go on for weeks, so the next survey must not list all files since this chain's end.
    chain = nil
    guard refusesOverwriting else {
      state = .tryingToOverwrite
      return .tryOverwriting
    }
    notices.append(.waitsAsSpare)
    return rest(nil)
  }

  private mutating func begin(_ cluster: BackupLogs, as record: PlaceOwner, next: UInt64) -> Action {
    (owner, ownerWatch) = (record, nil)
    guard let chain, chain.cluster == cluster.cluster, holeAt != next else {
      return findEnds(cluster, after: [], next: next)
    }
    return beginPass(LogFollower(continuing: chain))
  }

  // MARK: Starting a chain

  private mutating func reportHole(_ reason: String, at next: UInt64) {
    if exchange(&holeAt, with: next) != next { notices.append(.hole(reason)) }
  }

  /// A new chain begins at the current ends of all shards. The shell then writes a base.
  private mutating func findEnds(_ cluster: BackupLogs, after ends: [Offset], next: UInt64) -> Action {
    guard ends.count == cluster.shardMap.count else {
      state = .findingEnds(cluster, ends: ends, next: next)
      return .ask(Self.shards(of: cluster, after: ends).map { ($0, nil) })
    }
    var file = LogFollower.firstFile(next, of: cluster, ends: ends, writer: writer)
    let content = file.encode()
    state = .startingChain(file)
    return .write(LogFile.name(next), content, mayReplace: false)
  }

  private static func shards(of cluster: BackupLogs, after ends: [Offset]) -> [ShardID] {
    (ends.count..<cluster.shardMap.count).prefix(BackupLogs.maximumShards).map { ShardID($0) }
  }

  private mutating func addEnds(of answer: BackupLogs, to known: [Offset], _ cluster: BackupLogs, next: UInt64)
    -> Action
  {
    guard answer.cluster == cluster.cluster else { return reopen("nodes of two clusters answer") }
    var ends = known
    for shard in Self.shards(of: cluster, after: known) {
      guard let log = answer.logs.first(where: { $0.shard == shard }), !log.isBehind else {
        return fail(Self.lackOfLeaders([shard]))
      }
      ends.append(log.end)
    }
    return findEnds(cluster, after: ends, next: next)
  }

  private static func lackOfLeaders(_ shards: [ShardID]) -> String {
    "these shards have no leader: \(shards.sorted().map(\.description).joined(separator: " "))"
  }

  // MARK: Copying

  private mutating func beginPass(_ resting: LogFollower) -> Action {
    var follower = resting
    follower.beginPass()
    return askLogs(follower, backlogSince: nil)
  }

  private mutating func askLogs(_ follower: LogFollower, backlogSince: Instant?) -> Action {
    state = .copying(follower, backlogSince: backlogSince)
    return .ask(follower.request.map { ($0.shard, $0.after) })
  }

  /// A pass is cut short after a second of reading a backlog, so that the other shards are asked again.
  private func goesOn(_ follower: LogFollower, backlogSince: Instant?, at now: Instant) -> Bool {
    !follower.request.isEmpty && now - (backlogSince ?? now) < Self.interval
  }

  private mutating func copy(_ answer: BackupLogs?, into before: LogFollower, backlogSince: Instant?, at now: Instant)
    -> Action
  {
    var follower = before
    do throws(LogFollower.Hole) { try follower.add(answer) } catch {
      suspectedHole = (follower.chain.next, "\(error)")
      return reopen("\(error)")
    }
    let since = backlogSince ?? (follower.hasAskedAll ? now : nil)
    if goesOn(follower, backlogSince: since, at: now), !follower.isFull {
      return askLogs(follower, backlogSince: since)
    }
    let isForced = follower.completeUpTo != nil && (mustWrite || round.isLast || round.wantsCheckpoint)
    guard var file = follower.nextFile(writer: writer, isForced: isForced) else { return check(follower, at: now) }
    let content = file.encode()
    state = .storing(follower, file, backlogSince: since)
    return .write(LogFile.name(file.number), content, mayReplace: false)
  }

  private mutating func noteWritten(_ longer: LogChain) {
    chain = longer
    unseenFrom = longer.next
    mustWrite = false
  }

  private mutating func check(_ follower: LogFollower, at now: Instant) -> Action {
    guard now - checkedAt >= Self.checkInterval else { return endRound(follower) }
    state = .checkingOwner(follower)
    return .read(PlaceOwner.fileName)
  }

  private mutating func endRound(_ follower: LogFollower) -> Action {
    if let time = follower.completeUpTo {
      notices.append(.complete(upTo: time, round.began))
    } else if !follower.missed.isEmpty {
      notices.append(.failed(round.failure ?? Self.lackOfLeaders(follower.missed)))
    }
    guard !follower.request.isEmpty else { return rest(follower) }
    state = .resting(follower)
    return .wait(until: round.began)
  }
}

extension LogChain {
  fileprivate func appending(_ files: [LogFile]) throws(RestoreError) -> LogChain {
    var chain = self
    for file in files {
      guard let longer = chain.appending(file) else {
        throw RestoreError("the file '\(LogFile.name(file.number))' does not continue the one before")
      }
      chain = longer
    }
    return chain
  }
}
