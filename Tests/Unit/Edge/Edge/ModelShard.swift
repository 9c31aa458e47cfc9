import Consumers
import Core
import FeatureKit
import MQTTSessions
import ShardAPI
import ConsumerGroups
import Streams

@testable import Inspection
@testable import Presence

/// A simple in-memory model of a shard: a log, the registered filters, and consumers.
final class ModelShard {
  let id: ShardID
  private(set) var log: [Bytes] = []
  /// Messages below this offset have been removed by retention.
  private(set) var first = Offset(1)
  var refusal: ShardError?
  /// Whether the shard answers nothing, like a broker that hangs.
  var isSilent = false
  /// Limits the bytes of one page, regardless of the request.
  var pageBytes = Int.max
  private var heads: [String: Offset] = [:]
  private var keys: [Bytes: (Offset, WallTime)] = [:]
  private var retained: [String: Bytes] = [:]
  private var closed: Set<String> = []
  private var consumers: [String: Consumer] = [:]
  /// Replaces the list of its consumers.
  var listedConsumers: [OwnedItem]?
  /// Whether replies about consumers are held until `releaseDelayedReplies`.
  var delaysConsumerReplies = false
  var sessions = ModelSessions()
  /// Whether replies about sessions are held until `releaseDelayedReplies`.
  var delaysSessionReplies = false
  private var delayedReplies: [ShardReply] = []
  private var interests: [Filter] = []
  private let presence = HoldingTable()
  var presentMembers: Int { presence.sections[Holding.Kind.member.section].count }
  private var pushedUpTo = Offset.zero
  /// Replies and pushes for the edge, in order.
  private(set) var outbox: [ShardReply] = []
  private(set) var reads = 0
  /// Requests about groups since the last call. Tests that simulate the group's leader use them.
  private var groupRequests: [GroupRequest] = []
  var repliesToGroups = true
  var hasStreams = true
  /// So many of the next reads are answered by a replica that has no message yet, as during an election.
  var readsBehind = 0
  /// Since its last split.
  private var half: ShardHalf?

  init(_ id: ShardID) {
    self.id = id
    presence.members.capacity = 3
    presence.handle(.settled)
  }

  /// The filters of all reads together.
  private(set) var filtersRead = 0
  private var trie = FilterTrie()

  var committed: Offset { Offset(UInt64(log.count)) }
  var heldFilters: [Filter] { interests }

  func nextReply() -> ShardReply? { outbox.isEmpty ? nil : outbox.removeFirst() }

  /// Removes all messages before `offset`.
  func expire(before offset: Offset) { first = max(first, offset) }

  func receive(_ request: ShardRequest, at wall: WallTime) {
    if isSilent { return }
    let ticket = request.ticket
    switch request.operation {
    case .publish(let batch): publish(batch, at: wall)
    case .unstored, .awaitsEndOfEpoch, .withdrawal: preconditionFailure("only a router sends this")
    case .read(let read):
      reads += 1
      filtersRead += read.filters.count
      var result = refusal.map { Result<ReadReply.Page, ShardError>.failure($0) } ?? .success(self.read(read))
      if readsBehind > 0 {
        readsBehind -= 1
        result = .success(ReadReply.Page(pieces: [], upTo: .zero, committed: .zero, isBehind: true))
      }
      outbox.append(.read(ReadReply(shard: id, ticket: ticket, result: result)))
    case .history(let history):
      outbox.append(.history(HistoryReply(shard: id, ticket: ticket, result: .success(self.history(history)))))
    case .interest(let change):
      for filter in change.remove where trie.remove(filter, 0) {
        if let index = interests.lastIndex(of: filter) { interests.remove(at: index) }
      }
      for filter in change.add { trie.insert(filter, 0) }
      interests += change.add
      pushedUpTo = committed
      outbox.append(
        .interest(
          InterestReply(shard: id, ticket: ticket, liveFrom: committed, closed: change.add.filter { areClosed([$0]) })))
    case .owned: outbox.append(.owned(OwnedReply(shard: id, ticket: ticket, result: .success(OwnedPage()))))
    case .feature:
      if let operation = request.operation(as: ConsumerOperation.self) { consumer(operation, ticket, at: wall) }
      if let operation = request.operation(as: PresenceOperation.self) { handlePresence(operation, request) }
      if let operation = request.operation(as: SessionOperation.self) {
        let reply = ShardReply.answer(SessionReply(shard: id, ticket: ticket, result: sessions.handle(operation)))
        if delaysSessionReplies { delayedReplies.append(reply) } else { outbox.append(reply) }
      }
      if let shared = request.operation(as: ConsumerGroups.GroupRequest.self) {
        groupRequests.append(GroupRequest(ticket: ticket, group: shared.group, operation: shared.operation))
        if repliesToGroups { answerGroup(ticket, refusal) }
      }
      if let inspection = request.operation(as: InspectionRequest.self) {
        outbox.append(.answer(FeatureAnswer(shard: id, ticket: ticket, result: .success(answer(inspection)))))
      }
      if let lookup = request.operation(as: StreamLookup.self) {
        outbox.append(
          .answer(
            FeatureAnswer(shard: id, ticket: ticket, result: .success(StreamAnswer(streamStatus(of: lookup.topic))))))
      }
    }
  }

  /// The model lists all consumers, and measures nothing.
  private func answer(_ request: InspectionRequest) -> InspectionAnswer {
    guard case .consumers = request else { return .done }
    if let listedConsumers { return .consumers(OwnedPage(items: listedConsumers)) }
    let rows = consumers.values.sorted { $0.name < $1.name }.map { MeasuredConsumer(consumer: $0) }
    return .consumers(
      OwnedPage(items: rows.map { OwnedItem(id: Bytes($0.consumer.name + "\0"), detail: try! $0.encoded()) }))
  }

  /// In the model, every topic is a durable stream of text.
  private func streamStatus(of topic: Topic) -> StreamStatus? {
    guard hasStreams else { return nil }
    let properties = StreamProperties(contentType: Bytes("text/plain"))
    let name = topic.description
    return StreamStatus(
      properties: properties, isClosed: closed.contains(name), start: .zero, newest: heads[name] ?? .zero)
  }

  struct GroupRequest {
    let ticket: Ticket
    let group: GroupName
    let operation: GroupOperation
  }

  func releaseDelayedReplies() {
    outbox += delayedReplies
    delayedReplies.removeAll()
  }

  func drainGroupRequests() -> [GroupRequest] {
    defer { groupRequests = [] }
    return groupRequests
  }

  func answerGroup(_ ticket: Ticket, _ refusal: ShardError?, lost: [LostJob] = []) {
    var answer = GroupAnswer.blank
    answer.lost = lost
    let result: Result<GroupAnswer, ShardError> = refusal.map { .failure($0) } ?? .success(answer)
    outbox.append(.answer(FeatureAnswer(shard: id, ticket: ticket, result: result)))
  }

  func push(_ push: GroupPush, _ offsets: [Offset] = []) {
    outbox.append(.push(push, pieces: offsets.map { log[Int($0.value) - 1] }, from: id))
  }

  /// Tells the edge what its router does after a change of leader.
  func attachAgain() {
    outbox += [.detached(.blank, .electing, from: id), .push(Attachment.Signal.attach, from: id, stamp: .blank)]
  }

  private func handlePresence(_ operation: PresenceOperation, _ request: ShardRequest) {
    if let refusal { return outbox.append(request.refused(refusal, by: id)) }
    var steps = Int.max
    let answer: PresenceAnswer
    // Encoding checks the limits.
    switch try! PresenceOperation(decoding: operation.encoded()) {
    case .report(let report): answer = .done(rejected: presence.apply(report, of: .blank))
    case .question(let question): answer = presence.begin(question, inTerm: 1)(&steps)!
    case .roster: preconditionFailure("the model has no rosters")
    }
    outbox.append(.answer(FeatureAnswer(shard: id, ticket: request.ticket, result: .success(answer))))
    presence.watches.releaseChanges()
    presence.watches.push(from: presence, rows: .max, isReady: { _ in true }) { change, _ in
      outbox.append(.push(PresencePush.change(change), from: id))
    }
  }

  /// Reports the current offset to the edge if no recent message matched its filters, like a real shard does
  /// periodically.
  func tick() {
    guard !interests.isEmpty, pushedUpTo < committed else { return }
    pushedUpTo = committed
    outbox.append(.push(FeedPush(shard: id, pieces: [], upTo: committed)))
  }

  // MARK: Splitting

  /// Ends the feed, and returns the child, which is the last shard of the map. Only the log is divided.
  func split(by map: ShardMap) -> ModelShard {
    let child = ModelShard(ShardID(map.count - 1))
    child.log = log
    child.pageBytes = pageBytes
    child.half = ShardHalf(child.id, in: map)
    half = ShardHalf(id, in: map)
    outbox = []
    interests = []
    trie = FilterTrie()
    return child
  }

  // MARK: Publishing

  func publish(_ batch: PublishBatch, at wall: WallTime) {
    if batch.isUnstored { return pushUnstored(batch) }
    var results: [PublishResult] = []
    let from = log.count
    var at = 0
    for entry in batch.entries {
      var record = ByteBuffer()
      batch.records.withUnsafeBytes { record.append(UnsafeRawBufferPointer(rebasing: $0[at..<at + entry.length])) }
      at += entry.length
      let outcome = admit(record, entry, wall)
      if entry.wantsAnswer { results.append(PublishResult(ticket: entry.ticket, outcome: outcome)) }
    }
    if !results.isEmpty { outbox.append(.published(id, results)) }
    push(from: from)
  }

  /// Does the work of the router too.
  private func pushUnstored(_ batch: PublishBatch) {
    let records = batch.records.withUnsafeBytes { RecordSequence(trusting: $0).map { Bytes(copying: $0.encoded) } }
    let results = batch.entries.filter(\.wantsAnswer).map {
      PublishResult(ticket: $0.ticket, outcome: .accepted(.zero, records[0].view.time))
    }
    outbox.append(.published(id, results))
    outbox.append(
      .unstored(
        FeedPush(
          shard: id, pieces: records.filter { record in interests.contains { $0.matches(record) } }, upTo: committed)))
  }

  private func admit(_ record: consuming ByteBuffer, _ entry: PublishEntry, _ wall: WallTime) -> PublishResult.Outcome {
    if let refusal { return .refused(refusal) }
    let view = RecordView(trusting: record.readPointer)
    let topic = String(decoding: view.topic, as: UTF8.self)
    let key = EdgeKey.isEdgeKey(view.key) ? Bytes() : Bytes(copying: view.key)
    let head = heads[topic] ?? .zero
    if !key.isEmpty, let used = keys[key] { return .duplicate(used.0, used.1) }
    if closed.contains(topic) { return .refused(.topicClosed(head)) }
    if let expected = entry.expectedHead, expected != head { return .refused(.headMoved(head)) }
    let offset = committed.next
    let flags = view.flags
    record.withUnsafeMutableBytes {
      RecordStamp(offset: offset, previous: head, time: wall, term: 1).stamp($0.baseAddress.unsafelyUnwrapped)
    }
    let bytes = record.freeze()
    log.append(bytes)
    heads[topic] = offset
    if !key.isEmpty { keys[key] = (offset, wall) }
    if flags.contains(.retain) { retained[topic] = bytes }
    if flags.contains(.clear) { retained[topic] = nil }
    if flags.contains(.close) { closed.insert(topic) }
    return .accepted(offset, wall)
  }

  private func push(from index: Int) {
    let matching = log[index...].filter { record in
      var found: [UInt32] = []
      record.topic.withUnsafeBytes { trie.match($0, into: &found) }
      return !found.isEmpty
    }
    guard !matching.isEmpty else { return }
    pushedUpTo = committed
    outbox.append(.push(FeedPush(shard: id, pieces: Array(matching), upTo: committed)))
  }

  // MARK: Reading

  private func areClosed(_ filters: [Filter]) -> Bool { filters.allSatisfy { closed.contains($0.description) } }

  private func read(_ request: ReadRequest) -> ReadReply.Page {
    var page = readAll(request)
    page.isLast = page.upTo >= committed && areClosed(request.filters)
    return page
  }

  private func readAll(_ request: ReadRequest) -> ReadReply.Page {
    func matching(_ records: ArraySlice<Bytes>) -> [Bytes] {
      records.filter { record in request.filters.contains { $0.matches(record) } }
    }
    switch request.start {
    case .latest: return ReadReply.Page(pieces: [], upTo: committed, committed: committed)
    case .values: preconditionFailure("this model returns all current values in one page")
    case .current:
      let values = retained.values.filter { record in request.filters.contains { $0.matches(record) } }
      return ReadReply.Page(
        pieces: values.sorted { $0.view.offset < $1.view.offset }, upTo: committed, committed: committed,
        isCurrentValues: true)
    case .last(let count):
      var perTopic: [Bytes: Int] = [:]
      var kept: [Bytes] = []
      for record in matching(log[(Int(first.value) - 1)...]).reversed() {
        perTopic[record.topic, default: 0] += 1
        if perTopic[record.topic, default: 0] <= count { kept.append(record) }
      }
      return ReadReply.Page(pieces: kept.reversed(), upTo: committed, committed: committed)
    case .topics, .state, .expiry, .entries: preconditionFailure("no test lists topics or takes a backup")
    case .earliest: return page(request, after: Offset(first.value - 1))
    case .time(let time):
      let index = log.firstIndex { $0.view.time >= time } ?? log.count
      return page(request, after: Offset(max(UInt64(index), first.value - 1)))
    case .after(let offset):
      if offset > committed {
        let gap = ReadGap(reason: .future, from: offset, to: committed)
        return ReadReply.Page(pieces: [], upTo: committed, committed: committed, gap: gap)
      }
      guard offset.next < first else { return page(request, after: offset) }
      let lost = Offset(first.value - 1)
      var result = page(request, after: lost)
      result.gap = ReadGap(reason: .expired, from: offset, to: lost)
      return result
    }
  }

  private func page(_ request: ReadRequest, after offset: Offset) -> ReadReply.Page {
    var pieces: [Bytes] = []
    var bytes = 0
    var upTo = offset
    for record in log[Int(offset.value)...] {
      if half?.has(topic: record.topic) != false, request.filters.contains(where: { $0.matches(record) }) {
        if bytes > 0, bytes + record.count > min(request.maximumBytes, pageBytes) { break }
        bytes += record.count
        pieces.append(record)
      }
      upTo = record.view.offset
    }
    return ReadReply.Page(pieces: pieces, upTo: upTo, committed: committed)
  }

  private func history(_ request: HistoryRequest) -> [Bytes] {
    let before = request.before ?? committed.next
    let found = log.reversed().filter {
      $0.topic == request.topic.bytes && $0.view.offset < before && $0.view.offset >= first
    }
    return Array(found.prefix(request.limit))
  }

  // MARK: Consumers

  private func consumer(_ operation: ConsumerOperation, _ ticket: Ticket, at wall: WallTime) {
    func answer(_ result: Result<Consumer, ShardError>) {
      let reply = ShardReply.answer(ConsumerReply(shard: id, ticket: ticket, result: result))
      if delaysConsumerReplies { delayedReplies.append(reply) } else { outbox.append(reply) }
    }
    switch operation {
    case .show(let name): answer(consumers[name].map { .success($0) } ?? .failure(.noSuchConsumer))
    case .open(let name, let filters, let cursor):
      let consumer =
        consumers[name]
        ?? Consumer(name: name, filters: filters, cursor: cursor, created: wall, updated: wall)
      consumers[name] = consumer
      answer(.success(consumer))
    case .acknowledge(let name, let cursor, let reset):
      guard var consumer = consumers[name] else { return answer(.failure(.noSuchConsumer)) }
      if reset {
        consumer.cursor = cursor
      } else {
        consumer.cursor.acknowledge(cursor)
      }
      consumers[name] = consumer
      answer(.success(consumer))
    case .delete(let name):
      answer(consumers.removeValue(forKey: name).map { .success($0) } ?? .failure(.noSuchConsumer))
    }
  }

  func cursor(ofConsumer name: String) -> Cursor? { consumers[name]?.cursor.withoutNotes }
}

extension PresenceRegistry {
  var watchers: [Seat] { (0..<rows.count).map { rows[at: $0] }.filter { $0.mirror != nil }.flatMap(\.seats) }
}

extension Bytes {
  /// The record in these bytes. It is valid while they exist, which in the model is always.
  var view: RecordView { RecordView(trusting: readPointer) }
  var topic: Bytes { Bytes(copying: view.topic) }
}

extension Filter {
  func matches(_ record: Bytes) -> Bool {
    record.withUnsafeBytes { matches(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped).topic) }
  }
}
