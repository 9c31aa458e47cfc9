import Consumers
import Core
import FeatureKit
import Journal
import MQTTSessions
import Presence
import ShardAPI
import ConsumerGroups
import Streams
import Testing

@testable import Replica
@testable import Shard

/// Runs one replica. Its disk operations wait until the test performs them.
final class Harness {
  static let shard = ShardID(3 as UInt16)
  static let features: [any ShardFeature.Type] =
    [
      ConsumerFeature.self, SessionFeature.self, GroupFeature.self,
      StreamFeature.self, presenceFeature,
    ]

  var replica: ShardReplica
  var disk: FaultyDisk
  var settings: ReplicaSettings
  var now = Instant.zero
  var wall = WallTime(milliseconds: 1_000_000)
  var batches: [DiskBatch] = []
  var reads: [ReplicaRead] = []
  /// What the reads have asked of the disk.
  var readBytes = 0
  var replies: [AddressedReply] = []
  var facts: [ReplicaFact] = []
  var notices: [SessionNotice] = []
  /// Otherwise each tick begins with the `BackgroundWork`.
  var isBusy = false
  let edges = TestEdges()
  private var output = ReplicaOutput()
  private var lastTicket: UInt64 = 0

  static var smallJournal: JournalSettings {
    var settings = JournalSettings()
    settings.segmentBytes = 8 << 10
    settings.firstReserveBytes = 4 << 10
    settings.largestReserveBytes = 4 << 10
    settings.indexSpacingBytes = 512
    settings.indexSaveBytes = 4 << 10
    settings.scanBytes = 2 << 10
    settings.indexNodeBytes = 128
    settings.smallestIndexingBytes = 200
    return settings
  }

  init(disk: FaultyDisk = FaultyDisk(), _ change: (inout ReplicaSettings) -> Void = { _ in }) throws {
    var settings = ReplicaSettings(shard: Harness.shard, node: NodeID(1))
    settings.features = Harness.features
    change(&settings)
    self.settings = settings
    self.disk = disk
    replica = try ReplicaOpener.open(
      settings, journal: Harness.smallJournal, disk: &self.disk, seed: 1, at: .zero, into: &output)
    collect()
  }

  /// Ends the process, and opens what the disk still has in another one.
  func restart(losing random: inout SeededGenerator) throws {
    disk.crash(&random)
    try reopen()
  }

  func reopen() throws {
    batches = []
    reads = []
    replies = []
    facts = []
    output.removeAll()
    replica = try ReplicaOpener.open(
      settings, journal: Harness.smallJournal, disk: &disk, seed: 2, at: now, into: &output)
    collect()
  }

  private func collect() {
    #expect(output.disk.facts.isEmpty)
    batches += output.disk.batches
    reads += output.reads
    replies += output.replies
    facts += output.facts
    notices += output.notices.compactMap { SessionNotice($0) }
    output.removeAll()
  }

  func receive(_ request: ShardRequest) {
    for each in edges.wrap(request, for: replica) { replica.receive(each, at: now, wall: wall, into: &output) }
    collect()
  }

  func endTurn() {
    replica.endTurn(at: now, wall: wall, into: &output)
    collect()
  }

  func tick(after milliseconds: Int = 100) {
    now = now + .milliseconds(milliseconds)
    wall.milliseconds += Int64(milliseconds)
    if !isBusy { runBackgroundWork() }
    replica.listen(for: min(.milliseconds(milliseconds), RunningClock.longestStep))
    edges.heartbeats(for: replica).forEach(receive)
    replica.tick(at: now, wall: wall, into: &output)
    collect()
  }

  /// Performs the oldest batch on the disk.
  func write() {
    let batch = batches.removeFirst()
    var failure: DiskError?
    for operation in batch.operations where failure == nil {
      do throws(DiskError) { try disk.perform(operation) } catch { failure = error }
    }
    if let failure {
      replica.failed(batch.ticket, failure, at: now, into: &output)
    } else {
      replica.completed(batch.ticket, at: now, into: &output)
    }
    if let failure, failure.kind != .noSpace { batches = [] }
    collect()
  }

  func read(_ index: Int = 0) {
    let read = reads.remove(at: index)
    let result = read.plan.perform(on: &disk)
    if case .success(let checked) = result { readBytes += checked.cost.bytes }
    replica.readCompleted(read.ticket, result, at: now, wall: wall, into: &output)
    collect()
  }

  func runBackgroundWork() {
    for work in replica.removeBackgroundWork() {
      work.run()
      replica.finish(work, at: now, into: &output)
    }
    collect()
  }

  /// Begins a step of indexing by topic. Returns false if none is due.
  @discardableResult func beginIndexing(maximumBytes: Int = 1500) -> Bool {
    defer { collect() }
    return replica.continueIndexing(maximumBytes: maximumBytes, at: now, into: &output)
  }

  /// Requests the next read for the check of the files. Returns false if none is due.
  func continueCheck() -> Bool {
    defer { collect() }
    return replica.continueCheck(at: now, into: &output) != nil
  }

  /// Indexes all that can be indexed.
  func index() {
    repeat {
      settle()
      runBackgroundWork()
      settle()
    } while beginIndexing()
  }

  /// Ends the turn, and performs all disk operations.
  func settle() {
    endTurn()
    while !batches.isEmpty || !reads.isEmpty {
      while !batches.isEmpty { write() }
      while !reads.isEmpty { read() }
    }
  }

  /// Also does the reads and jobs that wait for their turn.
  func finishWork() {
    settle()
    while replica.hasQueuedReads {
      continueQueuedRead()
      settle()
    }
  }

  func continueQueuedRead() { replica.continueRead(at: now, wall: wall, into: &output) }

  func close() {
    replica.close(at: now, wall: wall, into: &output)
    collect()
    var ticks = 0
    while !facts.contains(.closed), ticks < 100 {
      ticks += 1
      settle()
      tick()
    }
    settle()
  }

  func ticket() -> Ticket {
    lastTicket += 1
    return Ticket(lastTicket)
  }
}

/// A message that a test publishes.
struct Draft {
  var topic: String
  var payload = "x"
  var key = ""
  var flags: RecordFlags = []
  var timeToLive: UInt32 = 0
  var head: UInt64?
  var wantsAnswer = true

  init(
    _ topic: String, _ payload: String = "x", key: String = "", flags: RecordFlags = [], timeToLive: UInt32 = 0,
    head: UInt64? = nil
  ) {
    self.topic = topic
    self.payload = payload
    self.key = key
    self.flags = flags
    self.timeToLive = timeToLive
    self.head = head
  }
}

extension Harness {
  @discardableResult func publish(_ drafts: [Draft], edge: UInt32 = 1) -> [Ticket] {
    let batch = PublishBatch()
    for draft in drafts {
      let before = batch.records.count
      var record = RecordDraft()
      record.flags = draft.flags
      record.timeToLiveMilliseconds = draft.timeToLive
      record.encode(topic: draft.topic, key: draft.key, payload: Array(draft.payload.utf8), into: &batch.records)
      batch.entries.append(
        PublishEntry(
          ticket: ticket(), length: batch.records.count - before, expectedHead: draft.head.map { Offset($0) },
          wantsAnswer: draft.wantsAnswer))
    }
    let tickets = batch.entries.map(\.ticket)
    receive(.publish(batch, from: EdgeLoopID(edge)))
    return tickets
  }

  func takeResults() -> [PublishResult] {
    var found: [PublishResult] = []
    for reply in replies { if case .published(_, let results) = reply.reply { found += results } }
    replies.removeAll { if case .published = $0.reply { true } else { false } }
    return found
  }

  func takePushes(edge: UInt32 = 1) -> [FeedPush] {
    var found: [FeedPush] = []
    for reply in replies where reply.edge == EdgeLoopID(edge) {
      if case .push(let push) = reply.reply { found.append(push) }
    }
    replies.removeAll { if case .push = $0.reply { $0.edge == EdgeLoopID(edge) } else { false } }
    return found
  }

  func ask(_ start: ReadStart, _ filters: [String], maximumBytes: Int = 1 << 20, edge: UInt32 = 1) throws -> Ticket {
    var request = ShardRequest(
      edge: EdgeLoopID(edge), ticket: ticket(),
      .read(ReadRequest(filters: try filters.map { try Filter($0) }, start: start, maximumBytes: maximumBytes)))
    request.epoch = replica.service.epochs.current
    receive(request)
    return request.ticket
  }

  /// Sends a read, and performs all disk operations.
  func page(_ start: ReadStart, _ filters: [String], maximumBytes: Int = 1 << 20) throws -> ReadReply.Page {
    let ticket = try ask(start, filters, maximumBytes: maximumBytes)
    settle()
    return try #require(takeRead(ticket)).result.get()
  }

  func takeRead(_ ticket: Ticket) -> ReadReply? {
    for (index, reply) in replies.enumerated() {
      if case .read(let read) = reply.reply, read.ticket == ticket {
        replies.remove(at: index)
        return read
      }
    }
    return nil
  }

  func history(_ topic: String, before: UInt64? = nil, limit: Int = 100) throws -> [Bytes] {
    let request = ShardRequest(
      edge: EdgeLoopID(1), ticket: ticket(),
      .history(HistoryRequest(topic: try Topic(topic), before: before.map { Offset($0) }, limit: limit)))
    receive(request)
    settle()
    for (index, reply) in replies.enumerated() {
      if case .history(let history) = reply.reply, history.ticket == request.ticket {
        replies.remove(at: index)
        return try history.result.get()
      }
    }
    Issue.record("no answer")
    return []
  }

  func interest(add: [String], remove: [String] = [], edge: UInt32 = 1) throws -> InterestReply {
    let change = ShardRequest(
      edge: EdgeLoopID(edge), ticket: ticket(),
      .interest(InterestChange(add: try add.map { try Filter($0) }, remove: try remove.map { try Filter($0) })))
    receive(change)
    guard case .interest(let reply) = try #require(replies.last).reply else {
      throw DiskError(.failed, operation: "interest")
    }
    replies.removeLast()
    return reply
  }

  func removeSessionReplies() -> [SessionReply] {
    var found: [SessionReply] = []
    for reply in replies { if let session = SessionReply(reply.reply) { found.append(session) } }
    replies.removeAll { SessionReply($0.reply) != nil }
    return found
  }

  func removeConsumerReplies() -> [ConsumerReply] {
    var found: [ConsumerReply] = []
    for reply in replies { if let consumer = ConsumerReply(reply.reply) { found.append(consumer) } }
    replies.removeAll { ConsumerReply($0.reply) != nil }
    return found
  }
}

/// A message in some pieces, in a form that is easy to compare.
struct Seen: Hashable, CustomStringConvertible {
  var offset: UInt64
  var topic: String
  var payload: String

  var description: String { "\(offset):\(topic)=\(payload)" }

  static func all(_ pieces: [Bytes]) -> [Seen] {
    pieces.flatMap { piece in
      piece.withUnsafeBytes { memory in
        #expect(!memory.isEmpty)
        return RecordSequence(trusting: memory).map { record in
          #expect(RecordView.check(record.encoded) == .valid(length: record.length))
          return Seen(
            offset: record.offset.value, topic: String(decoding: record.topic, as: UTF8.self),
            payload: String(decoding: record.payload, as: UTF8.self))
        }
      }
    }
  }
}

extension ShardState {
  var sessions: SessionTable { tables[SessionTable.self] }
  var groups: GroupTable { tables[GroupTable.self] }
}

extension Harness {
  var stamped: WallTime { WallTime(milliseconds: 1_000_000) }
}
