import Consumers
import Core
import FeatureKit
import ShardAPI
import Streams
import TestSupport
import Testing

@testable import WAL
@testable import Journal
@testable import Raft
@testable import Replica
@testable import Shard

/// The stored formats that are coded by hand. Never change these values: add others, with names of their own.
@Suite struct StorageSampleTests {
  private let stamp = RecordStamp(offset: Offset(11), previous: Offset(7), time: WallTime(milliseconds: 13), term: 3)
  private let members = Membership(voters: [NodeID(1), NodeID(2)], outgoing: [NodeID(3)], learners: [NodeID(4)])

  private func record(_ flags: RecordFlags, lease: Lease? = nil) -> Bytes {
    var draft = RecordDraft()
    draft.flags = flags
    draft.timeToLiveMilliseconds = 21
    draft.publisher = 22
    draft.sender = Bytes("sender")
    draft.lease = lease
    return Bytes(written: { buffer in
      draft.encode(topic: "a/b", type: "type", contentType: "text/plain", key: "k", payload: [1, 2], into: &buffer)
      buffer.withUnsafeMutableBytes { stamp.stamp($0.baseAddress!) }
    })
  }

  @Test("The entries of a log keep their bytes")
  func formatSamplesOfEntries() throws {
    var samples = try FormatSamples("entries")
    let flags: KeyValuePairs<String, RecordFlags> = [
      "retain": .retain, "clear": .clear, "text": .text, "json": .json, "close": .close, "noMessage": .noMessage,
      "unstored": .unstored,
    ]
    for (name, flag) in flags { samples.check("record.\(name)", record(flag)) }
    samples.check("record.lease", record([], lease: Lease(milliseconds: 2300)))
    for kind in (0...UInt8.max).compactMap(EntryKind.init) where kind != .record {
      var entry = ByteBuffer()
      Bytes("body").withUnsafeBytes { ControlEntry.append(kind, body: $0, stamp: stamp, into: &entry) }
      samples.check("entry.\(kind)", entry.freeze())
    }
    samples.check("membership", Bytes(written: members.encode))
    samples.check("removal", MessageRemoval(offset: Offset(9), previous: Offset(5))!.encoded)
    let actions: KeyValuePairs<String, StreamChange.Action> = [
      "create": .create(StreamProperties(contentType: Bytes(), timeToLive: 60)), "append": .append, "part": .part,
      "delete": .delete, "purge": .purge, "renew": .renew, "fork": .fork(into: Bytes("f")),
    ]
    // Each has one more optional field than the one before, which tells their flags apart.
    for (number, (name, action)) in actions.enumerated() {
      var change = StreamChange(action, index: 9, isLast: number > 0)
      if number > 1 { change.producer = StreamProducer(name: Bytes("p"), epoch: 3, sequence: 4) }
      if number > 2 { change.sequence = Bytes("s") }
      if number > 3 { change.inherited = StreamPosition(part: 1, offset: Offset(5)) }
      if number > 4 { change.owner = Bytes("user:ann") }
      samples.check("stream.\(name)", Bytes(written: change.encode))
    }
    let commands = Bytes([1, 2, 0, 9, 0, 10, 0] as [UInt8])
    try samples.check("commands", examples: [commands]) { bytes in
      let found = try bytes.withUnsafeBytes { try ShardCommand.decode($0) }
      var entry = CommandEntry()
      for command in found { if let refusal = entry.add(command, for: ShardState().tables) { throw refusal } }
      return (found, entry.body.withUnsafeBytes { Bytes(copying: $0) })
    }
    try samples.finish()
  }

  @Test("The files of a journal keep their bytes")
  func formatSamplesOfJournal() throws {
    var samples = try FormatSamples("journal")
    samples.check("footer", AppendFooter(last: Offset(3), durable: Offset(2), position: 400).encoded())
    samples.check("vote", HardStateFile.encode(HardState(term: 2, vote: NodeID(3)), committed: Offset(4)))
    samples.check("doubt", InDoubtFile.encode(reason: "why"))
    samples.check("divergence", Divergence(offset: Offset(2), leader: NodeID(3), term: 4).encoded())
    samples.check("snapshot", SnapshotFile.header(of: Bytes("body"), at: Offset(2)))
    var mark = DurableMark()
    (mark.sequence, mark.promise, mark.isResetting) = (2, 3, true)
    (mark.first, mark.active, mark.committed) = (Offset(4), Offset(5), Offset(6))
    (mark.durable, mark.fillTarget) = (Offset(7), Offset(8))
    samples.check("mark", mark.encoded())
    (mark.progress.erasures, mark.progress.erasableUpTo) = (9, Offset(10))
    (mark.progress.nextToErase, mark.progress.nextToCheck) = (Offset(11), Offset(12))
    samples.check("markWithProgress", mark.encoded())
    var segment = Segment(first: Offset(2))
    (segment.last, segment.end, segment.durableEnd) = (Offset(9), 900, 900)
    (segment.firstTime, segment.latestTime) = (WallTime(milliseconds: 10), WallTime(milliseconds: 12))
    segment.sizes = EntrySizes(messages: 700, bookkeeping: 200)
    segment.points.append(
      IndexPoint(
        offset: Offset(4), latestBefore: WallTime(milliseconds: 11), position: 300,
        sizesBefore: EntrySizes(messages: 250, bookkeeping: 50)))
    samples.check("index", SegmentIndexFile.encode(segment, durable: Offset(9)))
    try samples.finish()
  }

  @Test("The files of a write-ahead log keep their bytes")
  func formatSamplesOfWriteAheadLog() throws {
    var samples = try FormatSamples("write-ahead-log")
    samples.check("header", WALFormat.header(epoch: 3, length: 1 << 20))
    samples.check("mark", WALMark(epoch: 3, round: 4).encoded)
    let files: [JournalFileName] = [
      .segment(Offset(11)), .index(Offset(12)), .snapshot(Offset(13)), .mark, .hardState, .doubt, .divergence,
    ]
    var round = RoundBuffer()
    round.begin(SectorHeader(index: 0, count: 2, epoch: 3, round: 4, shards: ShardSet(bits: 1 << 9)), at: 8192)
    for file in files {
      LoggedWrite.append(FileWrite(file: file, position: 14, bytes: Bytes("\(file)")), of: ShardID(9), to: &round)
    }
    round.finish()
    samples.check("round", round.withUnsafeBytes { Bytes(copying: $0) })
    try samples.finish()
  }

  @Test("The texts of cursors keep their meaning")
  func formatSamplesOfCursors() throws {
    let many = (2..<12).map { "~\($0).\(1000 * $0)" }.joined()
    let texts = [
      "plain": "~0.7~3.9", "packed": many, "database": "~0.7~db-1-2-9-4", "checksum": "~0.7~known:0.9~filters:3039",
    ]
    var samples = try FormatSamples("cursors")
    for (name, text) in texts.sorted(by: <) {
      try samples.check(name, examples: [Bytes(try Cursor(parsing: "v1~0123456789ab" + text).description)]) {
        let cursor = try Cursor(parsing: $0.text)
        return (cursor, Bytes(cursor.description))
      }
    }
    try samples.finish()
  }

  @Test("Each kind of item in a snapshot keeps its bytes, and can be read")
  func formatSamplesOfSnapshots() throws {
    var samples = try FormatSamples("snapshot")
    let state = try fullState()
    let snapshot = state.snapshot()
    var items: [UInt8: [UInt8]] = [:]
    var rest = snapshot.array[...]
    while let tag = rest.first {
      let length = 5 + rest.dropFirst().prefix(4).reversed().reduce(0) { $0 << 8 | Int($1) }
      items[tag, default: []] += rest.prefix(length)
      rest = rest.dropFirst(length)
    }
    for tag in (0...UInt8.max).compactMap(SnapshotFormat.Tag.init) {
      samples.check("\(tag)", Bytes(try #require(items[tag.rawValue], "add an item '\(tag)' to the state")))
    }
    #expect(try ShardState(snapshot: snapshot, tables: tables).snapshot() == snapshot)
    let log = LogMetadata(
      base: LogPosition(offset: Offset(5), term: 6), runs: [.init(first: Offset(7), term: 8)], membership: members)
    samples.check("replica", ReplicaSnapshot.encode(log, emptyState()))
    try samples.finish()
  }

  @Test("An unknown item of a snapshot is skipped only if its tag allows that")
  func unknownItems() throws {
    let snapshot = try fullState().snapshot()
    func read(with tag: UInt8) throws -> Bytes {
      var bytes = snapshot.array
      bytes.insert(contentsOf: [tag, 2, 0, 0, 0, 7, 7], at: bytes.count - SnapshotFormat.itemHeaderSize - 24)
      return try ShardState(snapshot: Bytes(bytes), tables: tables).snapshot()
    }
    #expect(try read(with: 255) == snapshot)
    #expect(throws: ShardStateError.malformedSnapshot("unknown kind of item: 127")) { try read(with: 127) }
  }

  private var tables: FeatureTables { FeatureTables([ConsumerTable.self]) }

  /// A default is not a format, so the samples must not depend on one.
  private func emptyState() -> ShardState {
    var state = ShardState(tables: tables)
    state.limit(to: ShardMemory(bytes: 1 << 30, shards: 2))
    return state
  }

  private func fullState() throws -> ShardState {
    var state = emptyState()
    (state.applied, state.time, state.messages) = (Offset(99), WallTime(milliseconds: 98), 97)
    state.visibility.keep(ShardHalf(ShardID(0), in: ShardMap(2)), upTo: .zero)
    (state.forgottenUpTo, state.visibility.goneUpTo, state.visibility.hiddenUpTo) = (Offset(2), Offset(3), Offset(4))
    state.forgetting = Sweep(part: .deleted, offset: Offset(5), bytes: 6, remaining: 7)
    state.nonMessages = NonMessageEntries(runs: [.init(first: Offset(9), last: Offset(10))], knownAfter: Offset(8))!
    var settings = ClusterSettings.unknown
    (settings.maximumMessage, settings.replicas, settings.replaceAfter) = (2000, 5, .seconds(20))
    settings.level = .oldestReadable
    state.settings = settings
    state.deletions.waiting = .init(first: Offset(23), last: Offset(24), bytes: 25, since: WallTime(milliseconds: 26))
    state.deletions.erasable = Offset(21)...Offset(22)
    state.deletions.commands = 27
    state.forgottenTopics.unknownUpTo = Offset(70)
    Bytes("a/b").withUnsafeBytes { state.forgottenTopics.add($0, endingAt: Offset(71)) }
    state.visibility.deletedTopics.add(
      .init(last: Offset(28), cause: Offset(29), disguisedName: Bytes("gone"), digests: [74]))
    state.gapMarks.forgottenUpTo = Offset(72)
    state.gapMarks.add(GapMarks.Entry(offset: Offset(73), disguisedFilter: try Filter("a/#")))
    _ = state.visibility.add(MessageRemoval(offset: Offset(31), previous: Offset(30))!)
    let requests = Bytes(written: { buffer in
      buffer.append(littleEndian: UInt32(1))
      for number: UInt64 in [32, 33, 96, 99, 34] { buffer.append(littleEndian: number) }
    })
    var reader = FieldReader<FormatError>(requests.bytes)
    state.visibility.requests = try IncompleteRequests(&reader, applied: state.applied)
    let use = IdempotencyKeys.Use(offset: Offset(35), time: WallTime(milliseconds: 36))
    Bytes("key").withUnsafeBytes { state.keys.publishers.add($0, use) }
    state.keys.edges.restore(RetryKeys.Run(40, use, members: 5)!, of: 37)
    state.keys.edges.note(RetryKeys.Forgotten(edge: 37, number: 38, time: WallTime(milliseconds: 39)))
    _ = state.tables[ConsumerTable.self].apply(
      .open(name: "c", filters: [try Filter("a/#")], cursor: .blank), at: Offset(9), time: state.time)
    addTopic(to: &state)
    return state
  }

  private func addTopic(to state: inout ShardState) {
    let owner = Bytes("user:ann")
    var head = TopicHeads.Head(newest: Offset(11), time: WallTime(milliseconds: 13), count: 2, bytes: 41)
    head.floor = Offset(6)
    var lease = LeaseTable.Entry(lease: Lease(milliseconds: 4200), renewed: WallTime(milliseconds: 43))
    lease.creator = owner
    Bytes("a/b").withUnsafeBytes { topic in
      _ = state.topics.restore(topic, head, creator: owner, retained: record(.retain))
      _ = state.topics.restoreClosed(topic)
      state.topics.ownedBytes.runs.restore(OwnedBytes.Run(account: owner, last: Offset(11), bytes: 44), of: topic)
      state.visibility.raiseStart(of: topic, to: Offset(5))
      state.restore(lease, of: topic)
    }
    owner.withUnsafeBytes { _ = state.topics.ownedBytes.sums.restore([.init(last: Offset(10), bytes: 47)], of: $0) }
    owner.withUnsafeBytes { state.topics.accounts.deposit(45, of: $0, at: Offset(46)) }
  }
}
