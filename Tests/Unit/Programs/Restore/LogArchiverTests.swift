import Core
import ShardAPI
import TestSupport
import Testing

@testable import Restore

/// A cluster whose shards are lists of messages. The payload of a message names its cluster.
private final class ModelCluster {
  let id: ClusterID
  /// The clusters that this one replaces.
  let ancestors: [ClusterID]
  let restoredAt: WallTime?
  private(set) var logs: [[Bytes]]
  /// How many entries of each shard retention has deleted.
  var trimmed: [Int]
  var entriesPerPage = 4
  var hasMetLivingOwner = false

  init(_ id: UInt64, shards: Int = 2, replacing ancestors: [ClusterID] = [], at restoredAt: WallTime? = nil) {
    (self.id, self.ancestors, self.restoredAt) = (ClusterID(id), ancestors, restoredAt)
    (logs, trimmed) = (Array(repeating: [], count: shards), Array(repeating: 0, count: shards))
  }

  func successor(_ id: UInt64, at time: WallTime) -> ModelCluster {
    ModelCluster(id, shards: logs.count, replacing: [self.id] + ancestors, at: time)
  }

  func publish(to shard: Int) {
    var buffer = ByteBuffer()
    RecordDraft().encode(topic: "a", payload: Array("\(id)".utf8), into: &buffer)
    let offset = Offset(UInt64(logs[shard].count + 1))
    let stamp = RecordStamp(offset: offset, previous: .zero, time: WallTime(milliseconds: 0), term: 1)
    buffer.withUnsafeMutableBytes { stamp.stamp($0.baseAddress!) }
    logs[shard].append(buffer.freeze())
  }

  func answer(_ asked: [(shard: ShardID, after: Offset?)], at time: WallTime) -> BackupLogs {
    let pages = asked.map { shard, after in
      let log = logs[shard.index]
      let start = after.map { max(Int($0.value), trimmed[shard.index]) } ?? log.count
      let end = min(log.count, start + entriesPerPage)
      return BackupLogs.Log(
        shard, entries: Bytes(joining: Array(log[start..<end])), end: Offset(UInt64(end)), hasMore: end < log.count,
        isBehind: false)
    }
    var answer = BackupLogs(
      cluster: id, name: "shop", ancestors: ancestors, level: .newest, shardMap: ShardMap(logs.count), time: time,
      logs: pages)
    answer.restoredAt = restoredAt
    answer.hasMetLivingOwner = hasMetLivingOwner
    return answer
  }
}

/// One `tidings backup --continuous`.
private final class ModelCommand {
  var cluster: ModelCluster
  var archiver: LogArchiver
  var action: LogArchiver.Action
  var due: Instant
  var refusal: PlaceRefusal?
  var notices: [LogArchiver.Notice] = []
  var writes = 0
  /// The lengths of the cluster's logs when the present round began.
  var acknowledged: [Int] = []
  var completeAt: Instant?
  var signedAt = Instant.zero

  init(of cluster: ModelCluster, isForced: Bool, at now: Instant) {
    (self.cluster, action, due) = (cluster, .wait(until: now), now)
    archiver = LogArchiver(writer: UInt64(now.nanoseconds), isForced: isForced)
  }

  var isWriter: Bool { notices.last(where: { $0 == .writes || $0 == .waitsAsSpare }) == .writes }
  var holes: Int { notices.count { if case .hole = $0 { true } else { false } } }
}

/// One place, the commands that write to it, and a clock that advances in steps of 20 ms.
private final class ModelPlace {
  var files: [String: Bytes] = [:]
  var bases: [BaseName] = []
  var commands: [ModelCommand] = []
  var random: SeededGenerator
  /// How many of 100 requests fail.
  var faults = 0
  /// Whether new commands take the place without watching for a sign of life.
  var isForced = true
  /// Whether commands write signs of life. Without them, a command that restarts does not wait.
  var hasSigns = false
  var refusesOverwriting = true
  /// The longest time that a request takes.
  var slowestMilliseconds = 60
  private(set) var now = Instant.zero + .seconds(1000)
  /// Writes that have timed out, and still arrive.
  private var late: [(at: Instant, name: String, content: Bytes)] = []

  init(seed: UInt64 = 1) { random = SeededGenerator(seed: seed) }

  var time: WallTime { WallTime(milliseconds: now.nanoseconds / 1_000_000) }
  var running: [ModelCommand] { commands.filter { $0.refusal == nil } }
  var owner: ClusterID? { files[PlaceOwner.fileName].flatMap { try? PlaceOwner(decoding: $0) }?.cluster }
  private var logNumbers: [UInt64] { files.keys.compactMap(LogFile.number).sorted() }

  @discardableResult func start(_ cluster: ModelCluster, runningFor seconds: Int = 0) -> ModelCommand {
    now = now + .milliseconds(1)
    let command = ModelCommand(of: cluster, isForced: isForced, at: now)
    commands.append(command)
    run(seconds: seconds)
    return command
  }

  func run(seconds: Int, eachStep: () -> Void = {}) {
    for _ in 0..<seconds * 50 {
      now = now + .milliseconds(20)
      eachStep()
      for write in late where write.at <= now && files[write.name] == nil { files[write.name] = write.content }
      late.removeAll { $0.at <= now }
      for command in running where command.due <= now { step(command) }
    }
  }

  private func step(_ command: ModelCommand) {
    let event = perform(command)
    do { command.action = try command.archiver.handle(event, at: now) } catch { command.refusal = error }
    command.due =
      if case .wait(let deadline) = command.action { deadline } else {
        now + .milliseconds(random.below(slowestMilliseconds))
      }
    for notice in command.archiver.takeNotices() {
      if case .answered = notice {
        guard hasSigns, now - command.signedAt >= .milliseconds(2500), random.below(100) >= faults else { continue }
        files[LifeWatch.fileName] = LifeWatch.sign(of: command.cluster.id, random: UInt64(now.nanoseconds))
        command.signedAt = now
        continue
      }
      command.notices.append(notice)
      guard case .complete = notice, let chain = command.archiver.chain else { continue }
      command.completeAt = now
      let last = files[LogFile.name(chain.next - 1)].flatMap { try? LogFile(chain.next - 1, decoding: $0) }
      #expect(last?.checksum == chain.checksum && chain.cluster == command.cluster.id)
      #expect(zip(chain.heads, command.acknowledged).allSatisfy { $0.offset.value >= $1 })
    }
  }

  private func perform(_ command: ModelCommand) -> LogArchiver.Event {
    let fails = random.below(100) < faults
    switch command.action {
    case .wait, .stop:
      command.acknowledged = command.cluster.logs.map(\.count)
      return .woke(isStopping: false, wantsCheckpoint: false)
    case .ask(let shards):
      var answer = command.cluster.answer(shards, at: time)
      guard fails else { return .answered(answer) }
      switch random.below(3) {
      case 0: answer.logs.removeLast()
      case 1: answer.logs[0].isBehind = true
      default: return .failed("the cluster is down")
      }
      return .answered(answer)
    case .survey(let first):
      let last = logNumbers.last { $0 >= first ?? bases.last?.first ?? 0 }
      let survey = LogArchiver.Survey(
        owner: files[PlaceOwner.fileName], signOfLife: files[LifeWatch.fileName], bases: bases, lastLog: last,
        lock: .unsupported)
      return fails ? .failed("the store is down") : .surveyed(survey)
    case .read(let name): return fails ? .failed("the store is down") : .read(files[name])
    case .tryOverwriting:
      return fails ? .failed("the store is down") : .triedOverwriting(wasRefused: refusesOverwriting)
    case .write(let name, let content, let mayReplace):
      command.writes += 1
      if fails, random.below(2) == 0 {
        if random.below(2) == 0 { late.append((now + .milliseconds(random.below(3000)), name, content)) }
        return .failed("the store is down")
      }
      if mayReplace || files[name] == nil { files[name] = content }
      return fails ? .failed("the answer is lost") : .written(files[name] == content)
    }
  }

  /// Checks that each chain has the entries of its cluster once and in order. Returns the last chain.
  @discardableResult func verify(_ clusters: [ModelCluster]) throws -> LogChain {
    var chain: LogChain?
    for number in logNumbers {
      let file = try LogFile(number, decoding: try #require(files[LogFile.name(number)]))
      let cluster = try #require(clusters.first { $0.id == file.cluster })
      if !file.startsChain {
        let before = try #require(chain)
        #expect(file.number == before.next && file.previous == before.checksum && file.cluster == before.cluster)
        for run in file.runs {
          var count = 0
          run.entries.forEachEntry { _ in count += 1 }
          let expected = cluster.logs[run.shard.index].dropFirst(Int(before.heads[run.shard.index].offset.value))
          #expect(run.entries == Bytes(joining: Array(expected.prefix(count))))
        }
      }
      chain = LogChain(after: file) ?? chain?.appending(file)
    }
    return try #require(chain)
  }
}

@Suite struct LogArchiverTests {
  private let place = ModelPlace()
  private let original = ModelCluster(1)

  /// Backs up a cluster for a few seconds, and kills the command.
  @discardableResult private func backUp(_ cluster: ModelCluster) -> ModelCommand {
    defer { place.commands.removeAll() }
    return place.start(cluster, runningFor: 3)
  }

  @Test(
    "Under random faults, kills, rivals and restores, the log stays whole and the newest successor ends up writing it",
    arguments: seedsToRun(UInt64(1)...100))
  func randomFaults(seed: UInt64) throws {
    let place = ModelPlace(seed: seed)
    var family = [original]
    let copy = ModelCluster(2, at: WallTime(milliseconds: .max))
    var strays: [ModelCommand] = []
    let mayTrim = seed.isMultiple(of: 2)
    place.hasSigns = true
    place.start(original, runningFor: 2)
    var all = place.commands
    place.faults = 5 + place.random.below(30)
    place.run(seconds: 40) {
      let cluster = family[place.random.below(family.count)]
      switch place.random.below(1000) {
      case 0..<200: cluster.publish(to: place.random.below(2))
      case 200..<204 where !place.commands.isEmpty: place.commands.remove(at: place.random.below(place.commands.count))
      case 204..<212: all.append(place.start(cluster))
      case 212..<214: strays.append(place.start(copy))
      case 214..<216 where mayTrim: cluster.trimmed = cluster.logs.map(\.count)
      case 216: family.append(cluster.successor(UInt64(10 + family.count), at: place.time))
      default: break
      }
    }
    place.faults = 0
    let newest = try #require(family.last)
    // As under a supervisor, a command that has exited is started again.
    for _ in 0..<3 {
      if !place.running.contains(where: { $0.cluster === newest }) { all.append(place.start(newest)) }
      place.run(seconds: 15)
    }

    #expect(place.owner == newest.id && place.running.allSatisfy { $0.cluster === newest })
    let writers = place.running.filter(\.isWriter)
    #expect(writers.count == 1)
    let chain = try place.verify(family)
    #expect(chain.cluster == newest.id && chain.heads.map { Int($0.offset.value) } == newest.logs.map(\.count))
    #expect(try place.now - #require(writers.first?.completeAt) <= .seconds(2))
    #expect(strays.allSatisfy { $0.writes == 0 })
    #expect(mayTrim || all.allSatisfy { $0.holes == 0 })
  }

  @Test("A successor takes the place over from a running command, and the predecessor is refused from then on")
  func successor() {
    let old = place.start(original, runningFor: 3)
    let successor = original.successor(2, at: place.time)
    let new = place.start(successor, runningFor: 6)
    #expect(new.refusal == nil && new.notices.contains(.tookOver(from: original.id)))
    #expect(old.refusal == .replaced(original.id, by: successor.id))
    place.commands.removeAll()
    #expect(backUp(original).refusal == .replaced(original.id, by: successor.id))
  }

  @Test("A successor changes nothing while the owner shows signs of life, even rare ones", arguments: [3, 9])
  func livingOwner(secondsBetweenSigns: Int64) {
    backUp(original)
    let before = place.files
    place.isForced = false
    let command = place.start(original.successor(2, at: place.time))
    let began = place.time.milliseconds
    place.run(seconds: 15) {
      let number = (place.time.milliseconds - began) / 1000 / secondsBetweenSigns
      place.files[LifeWatch.fileName] = LifeWatch.sign(of: original.id, random: UInt64(number))
    }
    place.files[LifeWatch.fileName] = nil
    #expect(command.refusal == .ownerLives(command.cluster.id, beside: original.id) && place.files == before)
  }

  @Test("A successor takes the place of a stopped owner within 15 s, not counting a time in which the store is down")
  func stoppedOwner() {
    backUp(original)
    place.files[LifeWatch.fileName] = LifeWatch.sign(of: original.id, random: 1)
    place.isForced = false
    let command = place.start(original.successor(2, at: place.time), runningFor: 5)
    place.faults = 100
    place.run(seconds: 20)
    place.faults = 0
    place.run(seconds: 9)
    #expect(place.owner == original.id)
    place.run(seconds: 6)
    #expect(command.refusal == nil && place.owner == command.cluster.id)
  }

  @Test("A place that was given back stops the successor, and admits the former owner and its next successor")
  func givingBack() throws {
    backUp(original)
    let mistake = place.start(original.successor(2, at: place.time), runningFor: 3)
    let record = try PlaceOwner(decoding: try #require(place.files[PlaceOwner.fileName]))
    #expect(record.givenBack(to: ClusterID(9)) == nil)
    place.files[PlaceOwner.fileName] = try #require(record.givenBack(to: original.id)).encoded
    place.run(seconds: 6)
    #expect(mistake.refusal == .replaced(mistake.cluster.id, by: original.id))
    place.bases = [BaseName(first: 2, began: place.time, time: place.time, cluster: original.id)]
    let (again, next) = (backUp(original), backUp(original.successor(3, at: place.time)))
    #expect(again.completeAt != nil && again.holes == 1 && next.completeAt != nil && next.holes == 0)
  }

  @Test("A second attempt takes over from the first. An earlier attempt is refused, even if it has never written")
  func attempts() {
    backUp(original)
    let attempts = (2...4).map { original.successor($0, at: WallTime(milliseconds: Int64($0))) }
    #expect(backUp(attempts[0]).refusal == nil && backUp(attempts[2]).refusal == nil)
    for earlier in attempts.prefix(2) { #expect(backUp(earlier).refusal == .replaced(earlier.id, by: attempts[2].id)) }
    let withSlowClock = attempts[2].successor(5, at: WallTime(milliseconds: 0))
    #expect(backUp(withSlowClock).refusal == nil && place.owner == withSlowClock.id)
  }

  @Test(
    "Only a successor gets in, also if the place lacks the file `owner` and has damaged log files",
    arguments: [false, true], [false, true])
  func strangers(lacksRecord: Bool, isDamaged: Bool) {
    backUp(original)
    place.bases = [BaseName(first: 2, began: place.time, time: place.time, cluster: original.id)]
    if lacksRecord { place.files[PlaceOwner.fileName] = nil }
    if isDamaged {
      for name in place.files.keys where name.hasPrefix(LogFile.prefix) { place.files[name] = Bytes("x") }
    }
    let before = place.files
    let copy = ModelCluster(2, at: place.time)
    for stranger in [ModelCluster(4), copy, copy.successor(5, at: place.time)] {
      #expect(backUp(stranger).refusal == .notSuccessor(stranger.id, of: original.id))
    }
    #expect(place.files == before)
    #expect(backUp(original).completeAt != nil && place.owner == original.id)
  }

  @Test("After any damage to the record of the owner, nothing is written")
  func damagedRecord() throws {
    backUp(original.successor(2, at: place.time))
    let record = try #require(place.files[PlaceOwner.fileName])
    for index in 0..<record.count {
      var changed = record.array
      changed[index] ^= 1
      #expect(throws: PlaceRefusal.damagedOwner) { try PlaceOwner(decoding: Bytes(changed)) }
      #expect(throws: PlaceRefusal.damagedOwner) { try PlaceOwner(decoding: record.slice(0..<index)) }
    }
    place.files[PlaceOwner.fileName] = Bytes()
    let command = backUp(original)
    #expect(command.refusal == .damagedOwner && command.writes == 0)
  }

  @Test("The bytes of the record stay those of release 0.6.0")
  func format() {
    let record = PlaceOwner(
      cluster: ClusterID(3), since: WallTime(milliseconds: 5), predecessors: [ClusterID(2), ClusterID(1)])
    #expect(
      record.encoded.text == """
        tidings backup owner 1
        cluster 000000000003
        since 1970-01-01T00:00:00.005Z
        replaces 000000000001 000000000002
        checksum d7a6acb4

        """)
  }

  @Test("A running command waits while an empty cluster answers, and follows the successor that comes next")
  func disaster() {
    let command = place.start(original, runningFor: 3)
    let before = place.files
    command.cluster = ModelCluster(2)
    place.run(seconds: 10)
    #expect(command.refusal == nil && place.files == before)
    command.cluster = original.successor(3, at: place.time)
    place.run(seconds: 3)
    #expect(command.refusal == nil && place.owner == command.cluster.id)
  }

  @Test("A second command writes nothing, and continues within 20 s when the first has gone", arguments: [false, true])
  func spare(isBusy: Bool) throws {
    place.hasSigns = true
    let first = place.start(original, runningFor: 3)
    let second = place.start(original)
    place.run(seconds: 60) { if isBusy, place.random.below(20) == 0 { original.publish(to: 0) } }
    #expect(first.isWriter && second.refusal == nil && second.writes == 0)
    place.commands.removeFirst()
    original.publish(to: 1)
    place.run(seconds: 20)
    let chain = try place.verify([original])
    #expect(second.isWriter && chain.start == 1 && chain.heads[1].offset.value == 1)
  }

  @Test(
    "Three commands that start together leave one history, also if the writer is paused and the store is slow",
    arguments: seedsToRun(UInt64(1)...40))
  func threeCommands(seed: UInt64) throws {
    let place = ModelPlace(seed: seed)
    (place.hasSigns, place.slowestMilliseconds) = (true, seed.isMultiple(of: 2) ? 60 : 1500)
    let all = (0..<3).map { _ in place.start(original) }
    func run() { place.run(seconds: 60) { if place.random.below(100) == 0 { original.publish(to: 0) } } }
    run()
    let paused = try #require(all.first { $0.isWriter })
    paused.due = place.now + .seconds(40)
    run()
    place.slowestMilliseconds = 60
    place.run(seconds: 20)
    let chain = try place.verify([original])
    #expect(chain.start == 1 && chain.heads.map { Int($0.offset.value) } == original.logs.map(\.count))
    #expect(all.filter(\.isWriter).count == 1)
    #expect(all.allSatisfy { $0.refusal == nil && $0.holes == 0 })
  }

  @Test("A writer that wakes up reports no hole for entries that a spare has copied before they expired")
  func noFalseHole() {
    place.hasSigns = true
    let (first, second) = (place.start(original, runningFor: 3), place.start(original, runningFor: 10))
    first.due = place.now + .seconds(30)
    original.publish(to: 0)
    place.run(seconds: 25)
    original.trimmed[0] = 1
    place.run(seconds: 15)
    #expect(second.isWriter && !first.isWriter && first.holes == 0 && second.holes == 0)
  }

  @Test("In a store that overwrites, a second command exits before it has written, and a single one can restart")
  func overwritingStore() {
    (place.hasSigns, place.refusesOverwriting) = (true, false)
    place.start(original, runningFor: 3)
    let second = place.start(original, runningFor: 10)
    #expect(second.refusal == .storeOverwrites && second.writes == 0)
    place.commands.removeAll()
    #expect(place.start(original, runningFor: 15).completeAt != nil)
  }

  @Test("A successor's commands do not take each other's signs of life for those of the old cluster")
  func sparesOfSuccessor() {
    (place.hasSigns, place.isForced) = (true, false)
    backUp(original)
    let successor = original.successor(2, at: place.time)
    for _ in 0..<3 { place.start(successor, runningFor: 1) }
    place.run(seconds: 30)
    #expect(place.owner == successor.id && place.running.count == 3)
    #expect(place.running.filter(\.isWriter).count == 1)
  }

  @Test("A successor that has met the running owner takes the place of a silent one only by force")
  func lastingRefusal() {
    backUp(original)
    let rehearsal = original.successor(2, at: place.time)
    (rehearsal.hasMetLivingOwner, place.isForced) = (true, false)
    #expect(place.start(rehearsal, runningFor: 30).refusal == .ownerLives(rehearsal.id, beside: original.id))
    place.isForced = true
    #expect(backUp(rehearsal).completeAt != nil)
  }

  @Test("While one shard has a long backlog, the messages of the other shards are still copied within seconds")
  func backlog() throws {
    let command = place.start(original, runningFor: 3)
    original.entriesPerPage = 1
    for _ in 0..<1000 { original.publish(to: 0) }
    place.run(seconds: 3)
    original.publish(to: 1)
    place.run(seconds: 3)
    let heads = try place.verify([original]).heads.map(\.offset.value)
    #expect(heads[0] < 1000 && heads[1] == 1)
    #expect(try place.now - #require(command.completeAt) > .seconds(4))
  }

  @Test("A hole is reported once, although the store fails before the new chain begins")
  func hole() throws {
    let command = place.start(original, runningFor: 3)
    for _ in 0..<3 { original.publish(to: 0) }
    original.trimmed[0] = 2
    place.faults = 60
    place.run(seconds: 30)
    place.faults = 0
    place.run(seconds: 3)
    #expect(try command.holes == 1 && place.verify([original]).start > 1)
  }
}
