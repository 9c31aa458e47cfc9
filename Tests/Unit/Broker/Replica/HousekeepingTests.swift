import Core
import ShardAPI
import Testing

@testable import Journal
@testable import Replica
@testable import Shard

@Suite("Housekeeping costs what it changes")
struct HousekeepingTests {
  private static let segmentBytes = Harness.smallJournal.segmentBytes

  /// A log with an index, and about fifteen messages in a segment. `others` are published after these numbers of messages.
  private func filled(
    count: Int = 600, with others: [Int: Draft] = [:], _ change: (inout ReplicaSettings) -> Void = { _ in }
  ) throws
    -> Harness
  {
    let harness = try Harness {
      ($0.shard, $0.shardMap) = (ShardID(0), ShardMap(1))
      ($0.recentTailBytes, $0.readChunkBytes, $0.eraseAfter) = (0, 2000, .seconds(5))
      change(&$0)
    }
    for number in 0..<count {
      harness.publish([Draft("room/\(number % 7)", String(repeating: ".", count: 450))])
      if let other = others[number] { harness.publish([other]) }
      if number.isMultiple(of: 10) { harness.tick() }
      harness.settle()
    }
    harness.index()
    harness.readBytes = 0
    return harness
  }

  private func has(_ text: String, _ harness: Harness) -> Bool {
    harness.disk.files.values.contains { $0.content.firstRange(of: Array(text.utf8)) != nil }
  }

  private func rewrittenSegments(_ harness: Harness) -> Int {
    harness.disk.files.keys.count { if case .segment(_, let version) = $0 { version > 0 } else { false } }
  }

  private let secrets = [200: Draft("secret/1", "secret"), 400: Draft("secret/2", "secret")]

  @Test("Deletions share one pass, which reads only the segments with their topics", arguments: [UInt32.max, 1])
  func deletion(hashMask: UInt32) throws {
    let harness = try filled(with: secrets) { $0.topicHashMask = hashMask }
    for topic in ["secret/1", "secret/2"] { harness.delete(topic) }
    harness.run(seconds: 60)
    #expect(!has("secret", harness) && harness.replica.state.deletions.commands == 1)
    // The last ones have the deletions themselves.
    #expect(rewrittenSegments(harness) <= 5)
    if hashMask == .max { #expect(harness.readBytes < 8 * Self.segmentBytes) }
    #expect(try harness.read(["#"], after: .zero).messages.count == 600)
  }

  @Test(
    "A deletion erases the old commands with names, and later deletions leave their segments alone",
    arguments: [50, 1 << 20])
  func firstDeletion(examinedBytes: Int) throws {
    let harness = try filled(count: 0) { $0.examinedBytesPerErasure = examinedBytes }
    for round in 0..<10 {
      try harness.use(["users/ann/#": .init(age: .seconds(1000 + round))])
      harness.publish((0..<16).map { _ in Draft("room", String(repeating: ".", count: 450)) })
      harness.settle()
    }
    try harness.use([:])
    func publishAndErase(_ topic: String) {
      harness.publish([Draft(topic)])
      harness.settle()
      harness.index()
      harness.delete(topic)
      harness.run(seconds: 60)
    }
    publishAndErase("users/ann/inbox")
    for case (.segment, let file) in harness.disk.files {
      #expect(file.content.firstRange(of: Array("users/ann".utf8)) == nil)
    }
    let segments = harness.disk.files.keys.filter { if case .segment = $0 { true } else { false } }
    publishAndErase("secret")
    #expect(!has("secret", harness) && segments.count { harness.disk.files[$0] == nil } <= 2)
  }

  @Test("Two passes of erasing together know no more names than one")
  func manyNames() {
    let one = DeletedRecords(offsets: Offset(1)...Offset(1))
    var many = DeletedRecords()
    for _ in 1..<RecentDeletions.maximumCount { many.add(one) }
    #expect(many.adding(one) != nil && many.adding(one)?.adding(one) == nil)
  }

  enum Doubt: CaseIterable { case noIndex, damagedIndex, restart, manyDeletions }

  @Test("In any doubt, deleted data still leaves the disk", arguments: Doubt.allCases)
  func doubt(_ doubt: Doubt) throws {
    let harness = try filled(with: secrets)
    let indexes = harness.disk.files.keys.filter { if case .topics = $0 { true } else { false } }
    if doubt == .noIndex {
      for file in indexes { harness.disk.files[file] = nil }
      try harness.reopen()
      harness.settle()
    }
    for topic in ["secret/1", "secret/2"] { harness.delete(topic) }
    switch doubt {
    case .noIndex: break
    case .damagedIndex: for file in indexes { harness.disk.files[file]!.content[40] ^= 1 }
    case .restart:
      harness.close()
      try harness.reopen()
    case .manyDeletions:
      for _ in 0..<RecentDeletions.maximumCount {
        harness.replica.store.state.recentDeletions.add(DeletedRecords(), at: harness.replica.committed)
      }
    }
    harness.run(seconds: 60)
    #expect(!has("secret", harness))
    #expect(try harness.read(["#"], after: .zero).messages.count == 600)
  }

  @Test("A command that names a deleted topic leaves the disk, although its segment has no message of that topic")
  func commands() throws {
    let harness = try filled(with: secrets)
    try harness.use(["secret/1": .init(age: .seconds(1000))])
    try harness.use([:])
    for _ in 0..<50 {
      harness.publish([Draft("room/1", String(repeating: ".", count: 450))])
      harness.settle()
    }
    harness.index()
    harness.delete("secret/1")
    harness.run(seconds: 60)
    for case (.segment, let file) in harness.disk.files {
      #expect(file.content.firstRange(of: Array("secret/1".utf8)) == nil)
    }
  }

  @Test("Erasing survives a crash at any moment, and a start after it reads nothing", arguments: 0..<24)
  func crashes(moment: Int) throws {
    var random = SeededGenerator(seed: UInt64(moment))
    let harness = try filled(count: 100, with: [30: Draft("secret/1"), 60: Draft("secret/2")]) { $0.eraseAfter = .zero }
    harness.delete("secret/1")
    var writes = moment
    for _ in 0..<400 where writes > 0 {
      harness.tick()
      harness.endTurn()
      while writes > 0, !harness.batches.isEmpty || !harness.reads.isEmpty {
        if harness.batches.isEmpty {
          harness.read()
        } else {
          harness.write()
          writes -= 1
        }
      }
    }
    try harness.restart(losing: &random)
    harness.settle()
    harness.delete("secret/2")
    harness.run(seconds: 20)
    #expect(!has("secret", harness))

    try harness.restart(losing: &random)
    harness.readBytes = 0
    harness.run(seconds: 20)
    #expect(harness.readBytes == 0)
  }

  @Test("A write that is cut off after the mark ends the progress that was saved in its slot")
  func progressOfOlderMark() {
    var mark = DurableMark()
    mark.progress.erasures = 1
    var slot = mark.encoded().array
    #expect(slot.withUnsafeBytes { DurableMark(slot: $0) } == mark)
    (mark.sequence, mark.progress) = (2, UpkeepProgress())
    slot.replaceSubrange(..<DurableMark.size, with: mark.encoded().array)
    #expect(slot.withUnsafeBytes { DurableMark(slot: $0) } == mark)
  }

  @Test("Erasing rests between segments, unless the disk is short of space", arguments: [false, true])
  func pace(isSpaceNeeded: Bool) throws {
    let harness = try filled { $0.erasedBytesPerRest = 4 * Self.segmentBytes }
    harness.delete("room/1")
    if isSpaceNeeded { harness.replica.diskSpace = DiskSpace(level: .low, freeBytes: 1 << 20) }
    var mostAtOnce = 0
    for _ in 0..<200 {
      let before = rewrittenSegments(harness)
      harness.tick(after: 250)
      harness.settle()
      mostAtOnce = max(mostAtOnce, rewrittenSegments(harness) - before)
    }
    #expect(!has("room/1", harness))
    #expect((mostAtOnce > 6) == isSpaceNeeded)
  }

  @Test("After a start, the check of the files continues where it was, and still reads the whole log")
  func check() throws {
    let harness = try filled { $0.checkedBytesPerSave = Self.segmentBytes }
    func check(reads: Int) -> [JournalFileName] {
      var files: [JournalFileName] = []
      while files.count < reads, harness.continueCheck() {
        if case .segment = harness.reads[0].plan.file { files.append(harness.reads[0].plan.file) }
        harness.settle()
      }
      return files
    }
    let before = check(reads: 50)
    harness.close()
    try harness.reopen()
    harness.settle()
    let after = check(reads: 1000)
    #expect(after[0].text >= before[40].text && after.count < 1000)
    #expect(Set(after).count == harness.replica.store.log.segmentCount)
  }

  @Test("A quiet shard writes a large state rarely", arguments: [(1 << 20, 10), (20 << 20, 200), (150 << 20, 1440)])
  func quietSnapshots(bytes: Int, minutes: Int) {
    let settings = ReplicaSettings(shard: ShardID(0), node: NodeID(1))
    var snapshots = SnapshotScheduler(settings, lastOffset: .zero, applied: .zero, at: .zero)
    let mebibyte = Bytes([UInt8](repeating: 0, count: 1 << 20))
    let work = Computation {
      Snapshot(offset: Offset(1), body: Bytes(joining: Array(repeating: mebibyte, count: bytes >> 20)))
    }
    work.run()
    work.markDone()
    snapshots.begin(work, of: Offset(1), at: .zero)
    _ = snapshots.removeFinished(durable: Offset(1))
    snapshots.written(Offset(1))
    snapshots.note(bytes: 100, entries: 1)
    let early = snapshots.isDue(at: .zero + .seconds(60 * minutes - 1), isSending: false)
    let late = snapshots.isDue(at: .zero + .seconds(60 * minutes), isSending: false)
    #expect(!early && late)
  }

  private func tallies(_ harness: Harness) -> [Int] { harness.replica.state.expiry.accounts.map(\.tally.bytes) }

  @Test("A new rule and its preview read only its topics, and count as a read of the whole log does")
  func newRule() throws {
    let limits = ClusterSettings.Limits(age: .seconds(1000))
    let (harness, plain) = (try filled(with: secrets), try filled(with: secrets))
    var count: UInt64?
    harness.replica.service.retention.preview(try harness.settings(["secret/#": limits])) { count = try? $0?.get() }
    harness.endTurn()
    harness.finishWork()
    try harness.use(["secret/#": limits])
    #expect(count == 0 && harness.readBytes < harness.replica.status.bytes / 4)

    let changes: [KeyValuePairs<String, ClusterSettings.Limits>] = [
      ["secret/#": limits], ["room/+": limits, "secret/#": limits],
      ["room/1": limits, "secret/#": limits, "room/+": limits], ["secret/#": limits, "room/+": limits],
    ]
    for rules in changes {
      try harness.use(rules)
      try plain.use(rules)
      plain.replica.store.state.expiry.uncountAll(upTo: plain.replica.committed)
      plain.run(seconds: 1)
      #expect(harness.replica.state.expiry.bytes != nil && tallies(harness) == tallies(plain))
    }
  }

  @Test("A small deletion does not make a new rule read the log")
  func newRuleAfterDeletion() throws {
    let harness = try filled(with: [5: Draft("typo", "x")]) { $0.eraseAfter = .seconds(1000) }
    harness.delete("typo")
    try harness.use(["nothing/#": .init(age: .seconds(1000))])
    #expect(harness.replica.state.expiry.bytes != nil && harness.readBytes < harness.replica.status.bytes / 4)
  }

  @Test("A topic that is deleted before or during a count does not stay in a tally", arguments: [false, true])
  func deletedTopic(isDuring: Bool) throws {
    let harness = try filled { $0.eraseAfter = .seconds(1000) }
    if !isDuring { harness.delete("room/1") }
    harness.settings.cluster = try harness.settings(["room/+": .init(age: .seconds(1000))])
    harness.replica.learn(harness.settings.cluster)
    while !harness.replica.state.expiry.rules.areSpecific {
      harness.tick()
      harness.settle()
    }
    harness.tick()
    if isDuring { harness.delete("room/1") }
    harness.run(seconds: 5)
    #expect(harness.replica.state.expiry.bytes != nil && tallies(harness)[1] == 0)
  }
}
