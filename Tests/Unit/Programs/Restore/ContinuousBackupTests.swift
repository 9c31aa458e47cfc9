import Core
import FeatureKit
import Shard
import ShardAPI
import TestSupport
import Testing

@testable import Restore

private func at(_ seconds: Int) -> WallTime { WallTime(milliseconds: Int64(seconds) * 1000) }

/// A message whose time in seconds is its offset, unless another one is given.
private func message(_ offset: Int, topic: String = "a", payload: String = "x", time: Int? = nil) -> Bytes {
  var buffer = ByteBuffer()
  RecordDraft().encode(topic: topic, payload: Array(payload.utf8), into: &buffer)
  let stamp = RecordStamp(offset: Offset(UInt64(offset)), previous: .zero, time: at(time ?? offset), term: 1)
  buffer.withUnsafeMutableBytes { stamp.stamp($0.baseAddress!) }
  return buffer.freeze()
}

private func messages(_ offsets: ClosedRange<Int>) -> Bytes { Bytes(joining: offsets.map { message($0) }) }

private func log(_ shard: Int, _ entries: Bytes = Bytes(), end: Int, hasMore: Bool = false, isBehind: Bool = false)
  -> BackupLogs.Log
{
  BackupLogs.Log(ShardID(shard), entries: entries, end: Offset(UInt64(end)), hasMore: hasMore, isBehind: isBehind)
}

private func answer(at time: Int, map: ShardMap = ShardMap(1), _ logs: BackupLogs.Log...) -> BackupLogs {
  BackupLogs(
    cluster: ClusterID(7), name: "shop", ancestors: [], level: .baseline, shardMap: map, time: at(time), logs: logs)
}

/// A follower, and the files that it has stored. All logs are empty at the start.
private struct Archive {
  var follower: LogFollower
  var files: [LogFile] = []
  var sizes: [Int] = []

  init(shards: Int = 1) throws {
    var first = LogFollower.firstFile(1, of: answer(at: 0), ends: Array(repeating: .zero, count: shards), writer: 0)
    _ = first.encode()
    follower = LogFollower(continuing: try #require(LogChain(after: first)))
  }

  mutating func pass(_ answers: BackupLogs...) throws {
    follower.beginPass()
    for answer in answers { try follower.add(answer) }
    #expect(follower.request.isEmpty)
    guard var file = follower.nextFile(writer: 0) else { return }
    let bytes = file.encode()
    follower.noteStored(file)
    files.append(try LogFile(file.number, decoding: bytes))
    sizes.append(bytes.count)
  }
}

@Suite struct LogFollowerTests {
  @Test("A file is complete only up to the last pass in which every shard was read to its end from a leader")
  func completeness() throws {
    var archive = try Archive(shards: 2)
    try archive.pass(
      answer(at: 10, log(0, message(1), end: 1, hasMore: true), log(1, end: 0)),
      answer(at: 11, log(0, message(2), end: 2)))
    try archive.pass(answer(at: 20, log(0, message(3), end: 3), log(1, end: 0, isBehind: true)))
    try archive.pass(answer(at: 30, log(0, message(4), end: 4)))
    try archive.pass(answer(at: 40, log(0, end: 4), log(1, message(1), end: 1)))
    #expect(archive.files.map(\.time) == [at(10), at(10), at(10), at(40)])
  }

  @Test("An idle cluster causes less than one write a minute")
  func idle() throws {
    var archive = try Archive()
    for second in 1...600 { try archive.pass(answer(at: second, log(0, end: 0))) }
    #expect(archive.files.count == 5)
  }

  @Test("One short message a second costs at most 1.5 bytes for each byte of the log, also with 64 shards")
  func overhead() throws {
    var archive = try Archive(shards: 64)
    let entries = (1...256).map {
      message($0, topic: "sensors/kitchen", payload: #"{"temperature":21.5,"humidity":40}"#)
    }
    for (index, entry) in entries.enumerated() {
      var all = answer(at: index + 1, log(0, entry, end: index + 1))
      all.logs += (1..<64).map { log($0, end: 0) }
      try archive.pass(all)
    }
    #expect(2 * archive.sizes.reduce(0, +) <= 3 * Bytes(joining: entries).count)
  }

  @Test("A cluster with more shards than fit into a request is read in several, and is complete only after the last")
  func manyShards() throws {
    let shards = BackupLogs.maximumShards + 6
    var follower = try Archive(shards: shards).follower
    var asked: [[Int]] = []
    follower.beginPass()
    while !follower.request.isEmpty {
      asked.append(follower.request.map(\.shard.index))
      var all = answer(at: 5)
      all.logs = follower.request.map { log($0.shard.index, message(1), end: 1) }
      try follower.add(all)
    }
    #expect(asked == [Array(0..<BackupLogs.maximumShards), Array(BackupLogs.maximumShards..<shards)])
    let file = follower.nextFile(writer: 0)
    #expect(file?.runs.count == shards)
    #expect(file?.time == at(5))
  }

  @Test("Entries that were trimmed or erased before they were read are a hole")
  func holes() throws {
    var erased = ByteBuffer()
    erased.append(erased: Offset(1)...Offset(1), time: at(1), term: 1)
    for gone in [log(0, message(2), end: 2), log(0, end: 2), log(0, erased.freeze(), end: 1)] {
      var archive = try Archive()
      #expect(throws: LogFollower.Hole.self) { try archive.pass(answer(at: 5, gone)) }
    }
  }

  @Test(
    "After a restart, the last entry is compared, so a node on an older copy of its disk does not continue the chain")
  func replacedLog() throws {
    var archive = try Archive()
    try archive.pass(answer(at: 5, log(0, messages(1...2), end: 2)))
    archive.follower = LogFollower(continuing: archive.follower.chain)
    for other in [log(0, Bytes(joining: [message(2, payload: "other"), message(3)]), end: 3), log(0, end: 1)] {
      var copy = archive
      #expect(throws: LogFollower.Hole.self) { try copy.pass(answer(at: 6, other)) }
    }
    try archive.pass(answer(at: 6, log(0, end: 1, isBehind: true)))
    try archive.pass(answer(at: 7, log(0, messages(2...3), end: 3)))
    #expect(archive.files.last?.runs.map(\.entries) == [message(3)])
  }

  @Test("A new shard is read from its split on, once its parent has been read that far")
  func splits() throws {
    let map = try ShardMap(1).adding(ShardMap.Split(ShardID(0), by: .hash(together: []), at: Offset(2)))
    var follower = try Archive().follower
    follower.beginPass()
    try follower.add(answer(at: 5, map: map, log(0, message(1), end: 1)))
    #expect(follower.request.map(\.shard) == [ShardID(0)])
    try follower.add(answer(at: 5, map: map, log(0, message(2), end: 2)))
    #expect(follower.request.map { [$0.shard.index, Int($0.after.value)] } == [[1, 2]])
    #expect(follower.nextFile(writer: 0)?.checkpoint?.heads.count == 2)
  }
}

@Suite struct LogFileTests {
  @Test("A file that is cut, changed or renamed is refused")
  func damage() throws {
    var archive = try Archive()
    try archive.pass(answer(at: 5, log(0, message(1), end: 1)))
    let bytes = archive.files[0].encode()
    #expect(throws: RestoreError.self) { try LogFile(3, decoding: bytes) }
    for index in 0..<bytes.count {
      var changed = bytes.array
      changed[index] ^= 1
      #expect(throws: RestoreError.self) { try LogFile(2, decoding: Bytes(changed)) }
      #expect(throws: RestoreError.self) { try LogFile(2, decoding: bytes.slice(0..<index)) }
    }
  }

  @Test("The bytes of a file stay those of release 0.6.0")
  func format() throws {
    var file = LogFollower.firstFile(3, of: answer(at: 1), ends: [Offset(4)], writer: 2000)
    file.runs = [LogFile.Run(shard: ShardID(0), entries: message(5))]
    let bytes = file.encode()
    #expect(try LogFile(3, decoding: bytes) == file)
    #expect([bytes.count, Int(file.checksum)] == [134, 3_176_693_884])
  }
}

@Suite struct BackupReplayTests {
  private final class Memory: MessageSpool {
    private var pieces: [Bytes] = []
    func append(_ messages: Bytes) -> Range<Int> {
      pieces.append(messages)
      return pieces.count - 1..<pieces.count
    }
    func read(_ range: Range<Int>) -> Bytes { pieces[range.lowerBound] }
  }

  /// A base whose states end at `end`, while their pages have one message more.
  private func replay(shards: Int = 1, end: Int, upTo limit: WallTime? = nil) throws -> BackupReplay {
    var state = ShardState(tables: .restorable)
    var outcomes: [CommandOutcome] = []
    try messages(1...end).forEachEntry { try state.apply($0, outcomes: &outcomes) }
    var encoder = SnapshotEncoder(state)
    var snapshot = ByteBuffer()
    _ = encoder.encode(into: &snapshot, limit: .max)
    let shard = BackupReplay.BaseShard(snapshot: snapshot.freeze(), start: .zero, parts: [{ messages(1...end + 1) }])
    return try BackupReplay(
      Array(repeating: shard, count: shards), of: ClusterID(7), in: ShardMap(shards), upTo: limit, spool: Memory())
  }

  private func offsets(after replay: BackupReplay) throws -> [[UInt64]] {
    try replay.finish().map { shard in
      var found: [UInt64] = []
      while let record = try shard.next() { found.append(record.offset.value) }
      return found
    }
  }

  @Test("A message that is in the base and in the log is restored once")
  func overlap() throws {
    var archive = try Archive()
    try archive.pass(answer(at: 9, log(0, messages(1...4), end: 4)))
    let replay = try replay(end: 2)
    try replay.apply(archive.files[0])
    #expect(try offsets(after: replay) == [[1, 2, 3, 4]])
  }

  @Test("A moment cuts all shards at the same time, also within a file")
  func moment() throws {
    var archive = try Archive(shards: 2)
    let slow = Bytes(joining: [message(1), message(2, time: 4)])
    try archive.pass(answer(at: 9, log(0, messages(1...4), end: 4), log(1, slow, end: 2)))
    let replay = try replay(shards: 2, end: 1, upTo: at(3))
    try replay.apply(archive.files[0])
    #expect(try offsets(after: replay) == [[1, 2, 3], [1]])
  }

  @Test("A file is refused if it is of another cluster, of another chain, or leaves out entries")
  func foreignFiles() throws {
    var archive = try Archive()
    for offset in 1...3 { try archive.pass(answer(at: offset, log(0, message(offset), end: offset))) }
    var (ofOtherCluster, ofOtherChain, withGap) = (archive.files[1], archive.files[1], archive.files[1])
    ofOtherCluster.cluster = ClusterID(8)
    ofOtherChain.previous += 1
    withGap.runs = archive.files[2].runs
    for file in [ofOtherCluster, ofOtherChain, withGap] {
      let replay = try replay(end: 1)
      try replay.apply(archive.files[0])
      #expect(throws: RestoreError.self) { try replay.apply(file) }
      #expect(replay.time == at(1))
    }
  }
}

@Suite struct BaseScheduleTests {
  private static let day = 24 * 3600
  private let schedule = BaseSchedule(keep: .seconds(7 * day))

  private func base(day: Int) -> BaseName {
    BaseName(first: UInt64(day + 1), began: at(day * Self.day), time: at(day * Self.day + 60), cluster: ClusterID(7))
  }

  @Test("A base goes before it is older than the period, unless it is the last one")
  func expiry() {
    let bases = [base(day: 0), base(day: 1), base(day: 2)]
    #expect(schedule.expired(of: bases, at: at(7 * Self.day - 301)) == [])
    #expect(schedule.expired(of: bases, at: at(7 * Self.day - 300)) == [bases[0]])
    #expect(schedule.expired(of: bases, at: at(100 * Self.day)) == [bases[0], bases[1]])
  }

  @Test("A base is renewed after a day, and earlier if its log has many files or is larger than the base")
  func renewal() {
    func isDue(baseBytes: Int = 0, _ log: [Int] = [], at seconds: Int = 3600) -> Bool {
      schedule.needsBase(after: base(day: 0), baseBytes: baseBytes, logSizes: log, at: at(seconds))
    }
    #expect(!isDue() && isDue(at: Self.day))
    #expect(!isDue(Array(repeating: 100, count: 16_000)) && isDue(Array(repeating: 100, count: 17_000)))
    #expect(!isDue(baseBytes: 4 << 30, [3 << 30]) && isDue(baseBytes: 4 << 30, [4 << 30]))
  }

  @Test("Only the exact names of a backup's files are recognised")
  func names() {
    #expect(BaseName(manifest: base(day: 1).manifest) == base(day: 1))
    #expect(BaseName(manifest: base(day: 1).manifest + ".1.new") == nil && BaseName(manifest: "manifest") == nil)
    #expect(LogFile.number(in: LogFile.name(42)) == 42 && LogFile.number(in: "log-42") == nil)
    #expect(
      BaseName.first(ofPart: BaseName.partPrefix(first: 9) + "x") == 9 && BaseName.first(ofPart: "base-9-x") == nil)
  }
}
