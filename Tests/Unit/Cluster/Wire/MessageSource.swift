import Consumers
import Core
import Journal
import MQTTSessions
import Placement
@testable import Presence
import Raft
import Replica
import ShardAPI
import ConsumerGroups
import Streams
import Wire

/// Generates messages of every kind from a seed.
struct MessageSource {
  var random: SeededGenerator

  init(seed: UInt64) { random = SeededGenerator(seed: seed) }

  /// One message of each form.
  mutating func allForms() -> [NodeMessage] {
    var messages: [NodeMessage] = [
      .hello(hello()), .hello(NodeHello(cluster: nil, node: node(), incarnation: .max, roles: [], name: "")),
      .ping(stamp: random.next()), .pong(stamp: random.next(), clocks()), .gossipRequest(ticket: random.next(), blob()),
      .gossipReply(ticket: random.next(), blob()), .gossipReply(ticket: random.next(), nil),
      .statusRequest(ticket: random.next(), blob()), .statusReply(ticket: random.next(), Bytes()), .heartbeats([]),
      .heartbeats((0..<1 + random.below(4)).map { _ in heartbeat() }),
    ]
    messages.append(.shardMap(ShardMap(3)))
    messages.append(.settings(ClusterSettings(replicas: 5)))
    for content in [QuestionMessage.Content.question(tag: 7, blob()), .answer(loops: 4, blob()), .failure] {
      messages.append(
        .question(
          QuestionMessage(asker: node(), loop: 3, number: random.next(), asked: node(), relay: node(), content: content)
        ))
    }
    for reason in NodeDisconnect.Reason.allCases { messages.append(.disconnect(NodeDisconnect(reason, text()))) }
    for message in rafts() {
      messages.append(.replica(shard(), .raft(message, incarnation: UInt32(truncatingIfNeeded: random.next()))))
    }
    messages += [
      .replica(shard(), .repair(.request(incident: random.next()))),
      .replica(shard(), .repair(.diskFull(.exhausted, logBytes: random.next()))),
      .replica(shard(), .repair(.startOver(term: term()))),
      .replica(shard(), .repair(.damageFound)),
      .replica(shard(), .repair(.prove(term: 7, round: 3))),
      .replica(shard(), .repair(.proven(term: 7, round: 3))),
      .replica(shard(), .repair(.begin(term: term(), incident: random.next(), last: offset()))),
      .replica(shard(), .repair(.missing(term: term(), upTo: offset(), incarnation: 7))),
    ]
    for request in requests() { messages.append(.request(shard(), request)) }
    for reply in replies() { messages.append(.reply(edge: edge(), reply)) }
    let members = (1...3).map { NodeID(UInt64($0 * 10 + random.below(10))) }
    let certificate = ClusterDefinition(
      cluster: cluster(),
      settings: ClusterFormationSettings(expectedBrokers: 3, first: ClusterSettings()),
      members: members)
    messages += [
      .formation(.propose(certificate)), .formation(.confirm(cluster())),
      .formation(.refuse(cluster(), .settingsDiffer)),
      .formation(.withdraw(cluster())), .formation(.start(certificate)), .formation(.started(cluster())),
    ]
    messages += [
      .order(shard(), .dismiss(node())), .order(shard(), .deleteReplica(term: term(), last: offset())),
    ]
    let shard = shard()
    for step: PlacementStep in [
      .addLearner(shard, node()), .promote(shard, node()), .transferLeadership(shard, to: node()),
      .remove(shard, node()),
    ] {
      messages.append(.order(shard, .step(step)))
    }
    for (records, isUnstored) in [(records(3, from: 5), false), (unstoredRecords(), true)] {
      let first = records.slice(0..<RecordView(trusting: records.readPointer).length)
      let pushes = [records, records, first].map {
        (loop: edge(), push: FeedPush(shard: shard, pieces: [$0], upTo: Offset(9), expiredUpTo: Offset(2)))
      }
      messages.append(.sharedPush(SharedPush(pushes, isUnstored: isUnstored)))
    }
    let stamp = Attachment.Stamp(edge: EdgeIdentity(0x1234_5678_9abc), generation: 3, number: 77)
    let heartbeats = [0, 15].map { (loop: UInt32) in
      var feature = FeatureRequest(Attachment.Signal.heartbeat(receivedBytes: 0), .attached)
      feature.stamp = stamp
      return ShardRequest(edge: EdgeLoopID(loop), ticket: .none, .feature(feature))
    }
    messages.append(.attachmentHeartbeats(heartbeats.compactMap { AttachmentHeartbeat(.request(ShardID(63), $0)) }))
    return messages
  }

  mutating func hello() -> NodeHello {
    NodeHello(
      levels: FormatLevel.baseline...FormatLevel(UInt32(5 + random.below(9)), since: "1.0.0"), cluster: cluster(),
      node: node(), incarnation: random.next(),
      roles: [.broker, .edge], knowsItIsRemoved: random.below(2) == 0,
      shards: random.below(4) == 0 ? nil : ShardMap(1 + random.below(Cursor.maximumPositions)),
      settings: ClusterSettings(replicas: 1 + random.below(9)), name: "b\(random.below(9))")
  }

  mutating func clocks() -> PeerClocks {
    PeerClocks(
      system: WallTime(milliseconds: Int64(bitPattern: random.next())),
      agreed: random.below(3) == 0 ? nil : WallTime(milliseconds: Int64(bitPattern: random.next())))
  }

  mutating func node() -> NodeID { NodeID(random.next()) }
  mutating func cluster() -> ClusterID { ClusterID(random.next()) }
  mutating func shard() -> ShardID { ShardID(random.below(WireLimits.shards)) }
  mutating func edge() -> EdgeLoopID { EdgeLoopID(UInt32(truncatingIfNeeded: random.next())) }
  mutating func ticket() -> Ticket { Ticket(random.next()) }
  mutating func offset() -> Offset { Offset(random.next() >> 2) }
  mutating func term() -> UInt64 { random.next() >> 2 }
  mutating func time() -> WallTime { WallTime(milliseconds: Int64(bitPattern: random.next())) }
  mutating func text() -> String { String(["", "why", "wörter über 日本"][random.below(3)]) }
  mutating func blob() -> Bytes { Bytes((0..<random.below(40)).map { UInt8(truncatingIfNeeded: $0) }) }

  mutating func filters(atLeast least: Int = 0) -> [Filter] {
    var filters: [Filter] = []
    for _ in 0..<least + random.below(3) {
      if let filter = try? Filter(["a/b", "+/x/#", "#", "größe/+"][random.below(4)]) { filters.append(filter) }
    }
    return filters
  }

  mutating func cursor() -> Cursor {
    Cursor(
      cluster: cluster(), positions: (0..<random.below(4)).map { Position(ShardID($0 * 3), Offset(random.next())) })
  }

  /// Complete records in order, from the offset `first` on.
  mutating func records(_ count: Int, from first: UInt64, isStamped: Bool = true) -> Bytes {
    var row = ByteBuffer()
    for index in 0..<count {
      var draft = ByteBuffer()
      var record = RecordDraft()
      record.publisher = UInt32(index)
      record.encode(
        topic: "t/\(index)", type: "ty", contentType: "text/plain", key: "k\(index)",
        payload: (0..<random.below(20)).map { UInt8($0) }, into: &draft)
      let offset = Offset(first + UInt64(index))
      let stamp = RecordStamp(
        offset: offset, previous: .zero, time: WallTime(milliseconds: time().milliseconds >> 4), term: 4)
      if isStamped { draft.withUnsafeMutableBytes { stamp.stamp($0.baseAddress!) } }
      row.append(draft.bytes)
    }
    return row.freeze()
  }

  mutating func unstoredRecords() -> Bytes {
    var row = ByteBuffer()
    var draft = RecordDraft()
    draft.flags = [.unstored, .text]
    for index in 0..<2 { draft.encode(topic: "t/\(index)", payload: [UInt8(random.below(100))], into: &row) }
    return row.freeze()
  }

  mutating func heartbeat() -> ShardHeartbeat {
    let heartbeat = Heartbeat(term: term(), committed: offset(), sentAt: Instant(nanoseconds: 5))
    let reply = HeartbeatReply(term: term(), sentAt: Instant(nanoseconds: -5), received: offset(), durable: .zero)
    return ShardHeartbeat(
      shard: shard(),
      message: .raft(random.below(2) == 0 ? .heartbeat(heartbeat) : .heartbeatReply(reply), incarnation: 9))
  }

  mutating func rafts() -> [RaftMessage] {
    let last = LogPosition(offset: offset(), term: 3)
    let mark = SnapshotMark(
      state: Offset(90), base: LogPosition(offset: Offset(70), term: 4),
      membership: Membership(voters: [NodeID(1), NodeID(2)]))
    return [
      .preVote(VoteRequest(term: 7, last: last)), .preVoteReply(VoteReply(term: 7, isGranted: true)),
      .vote(VoteRequest(term: 7, last: last, isTransfer: true)), .voteReply(VoteReply(term: term(), isGranted: false)),
      .append(AppendEntries(term: 9, previous: last, entries: records(2, from: 8), committed: offset())),
      .append(AppendEntries(term: 9, previous: .zero, entries: Bytes(), committed: .zero, isProbe: true)),
      .appendReply(AppendReply(term: 3, received: Offset(9), durable: Offset(8))),
      .appendRejection(AppendRejection(term: 3, rejected: Offset(9), hint: last)),
      .snapshotChunk(SnapshotChunk(term: 4, mark: mark, position: 1 << 33, bytes: blob(), isLast: true)),
      .snapshotReply(SnapshotReply(term: 4, state: Offset(90), received: 1 << 34)),
      .heartbeat(Heartbeat(term: 3, committed: offset(), sentAt: .zero)),
      .heartbeatReply(HeartbeatReply(term: 3, sentAt: .zero, received: Offset(9), durable: .zero)),
      .timeoutNow(term: 1),
    ]
  }

  mutating func batch(_ count: Int) -> PublishBatch {
    let batch = PublishBatch()
    for index in 0..<count {
      let draft = records(1, from: 0, isStamped: false)
      batch.records.append(draft)
      let head = index % 2 == 0 ? Offset(random.next()) : nil
      batch.entries.append(
        PublishEntry(
          ticket: ticket(), length: draft.count, expectedHead: head, wantsAnswer: index % 3 != 0,
          continuesRequest: index > 1))
      if index == 1 { batch.entries[index].predecessor = batch.addPredecessor(Bytes("an earlier key")) }
    }
    return batch
  }

  mutating func requests() -> [ShardRequest] {
    let starts: [ReadStart] = [
      .after(Offset(.max)), .latest, .earliest, .time(time()), .last(10), .current,
      .values(after: Offset(7), upTo: Offset(.max)),
      .topics(after: offset()), .state(at: Offset(9), position: .max), .entries(after: offset()),
    ]
    var requests: [ShardRequest] = [.publish(batch(0), from: edge()), .publish(batch(3), from: edge())]
    requests[1].attempt = BatchAttempt(number: 1 << 40, predecessor: 7)
    for records in [Bytes(), unstoredRecords()] {
      requests.append(ShardRequest(edge: edge(), ticket: .none, .unstored(records)))
    }
    for start in starts {
      requests.append(
        ShardRequest(
          edge: edge(), ticket: ticket(), account: AccountID(.max),
          .read(ReadRequest(filters: filters(), start: start, maximumBytes: 4096))))
    }
    for before in [nil, Offset(.max)] {
      requests.append(
        ShardRequest(
          edge: edge(), ticket: ticket(),
          .history(HistoryRequest(topic: Topic(trusting: Bytes("a/ü")), before: before, limit: 3))))
    }
    requests.append(
      ShardRequest(
        edge: edge(), ticket: ticket(),
        .interest(InterestChange(add: filters(atLeast: 1), remove: filters(), restarts: true, seen: offset()))))
    var pause = InterestChange(add: [], remove: [])
    pause.pausesPushes = true
    requests.append(ShardRequest(edge: EdgeLoopID(1), ticket: Ticket(.feed, 1), .interest(pause)))
    let operations: [ConsumerOperation] = [
      .show(name: text()), .open(name: "c", filters: filters(atLeast: 1), cursor: cursor()),
      .acknowledge(name: text(), cursor: cursor(), reset: true), .delete(name: "ü"),
    ]
    for operation in operations { requests.append(ShardRequest(edge: edge(), ticket: ticket(), .consumer(operation))) }
    requests.append(
      ShardRequest(
        edge: edge(), ticket: ticket(),
        .feature(FeatureRequest(StreamLookup(Topic(trusting: Bytes("a/ü"))), .forClient))))
    let selection = OwnedSelection(.keys, owner: Owner("user:ann"), name: Bytes("k"))
    for operation: OwnedOperation in [
      .list(OwnedSelection(.sessions), after: Bytes("a"), limit: 7), .remove(selection),
    ] {
      requests.append(ShardRequest(edge: edge(), ticket: ticket(), .owned(operation)))
    }
    for operation in groupOperations() {
      requests.append(ShardRequest(edge: edge(), ticket: ticket(), .group(group(), operation)))
    }
    for operation in presenceOperations() {
      requests.append(ShardRequest(edge: edge(), ticket: ticket(), .presence(operation, .repeated)))
    }
    for operation in sessionOperations() {
      requests.append(ShardRequest(edge: edge(), ticket: ticket(), .session(operation)))
    }
    requests.append(ShardRequest(edge: edge(), ticket: .none, .awaitsEndOfEpoch))
    for index in requests.indices { requests[index].epoch = Epoch(UInt16(index)) }
    return requests
  }

  mutating func id() -> Bytes { Bytes(["ann", "größe", ""][random.below(3)]) }
  mutating func topics() -> [Topic] { (0..<random.below(3)).map { Topic(trusting: Bytes("t/\($0)")) } }

  mutating func members() -> [PresenceMember] {
    (0..<random.below(3)).map { _ in
      PresenceMember(id: id(), data: Bytes("{\"a\":1}"), since: time(), connections: random.below(9))
    }
  }

  mutating func presenceOperations() -> [PresenceOperation] {
    let rows = Holding.blanks + topics().map { Holding(kind: .watch, topic: $0) }
    return [
      .report(rows.map { $0.counting(random.below(9)) }),
      .question(.members(PresenceListRequest(filters: filters(), limit: 100, after: id(), wantsCountOnly: true))),
      .question(.members(PresenceListRequest(filters: filters(atLeast: 1), limit: 1))),
    ]
  }

  mutating func presenceReplies() -> [ShardReply] {
    let denials = [Rejection(index: 1, reason: .topicFull), Rejection(index: 2, reason: .shardFull)]
    let topics = topics().map { topic in PresenceList.Entry(topic: topic, count: random.below(99), members: members()) }
    let answers: [Result<PresenceAnswer, ShardError>] = [
      .success(.done(rejected: denials)),
      .success(.members(PresenceList(topics: topics, count: 1 << 20, isTruncated: true, isPartial: true))),
      .success(.members(PresenceList(topics: [], count: 0))), .failure(.electing),
    ]
    let changes = topics.map { entry in
      PresenceChange(
        topic: entry.topic, begins: true, completes: random.below(2) == 0, isPartial: true, joined: entry.members,
        left: [id()])
    }
    return answers.map { .answer(FeatureAnswer(shard: shard(), ticket: ticket(), result: $0)) }
      + changes.map { .push(PresencePush.change($0), from: shard()) }
  }

  mutating func refusals() -> [ShardError] {
    [
      .memoryFull,
      .headMoved(offset()), .topicClosed(offset()), .diskFull, .journalFailed(text()), .damaged(text()), .overloaded,
      .notLeader(node()),
      .notLeader(nil), .electing, .noQuorum, .unknownOutcome, .noSuchConsumer, .consumerDiffers, .sessionLost,
      .quotaExceeded, .retryTooLate,
      .tooManyReads, .split, .notDelivered, .predecessorMissing,
      .incomplete, StreamRefusal.newerEpoch(random.next()).error,
    ]
  }

  mutating func streamReplies() -> [ShardReply] {
    var origin = StreamOrigin(source: Bytes("s"), position: StreamPosition(part: 1, offset: Offset(7)), subOffset: 3)
    origin.inheritedCount = 4
    origin.inheritedEnd = StreamPosition(part: 1, offset: Offset(5))
    let statuses: [StreamStatus?] = [
      nil, StreamStatus(properties: nil, isClosed: false, start: .zero, newest: offset()),
      StreamStatus(
        properties: StreamProperties(contentType: Bytes("text/plain"), timeToLive: 60), isClosed: true,
        forks: [Bytes("f"), Bytes("größe")], start: offset(), newest: offset(), isRenewalDue: true),
      StreamStatus(
        properties: StreamProperties(contentType: Bytes("a/b"), expiresAt: time(), origin: origin), isClosed: false,
        start: offset(), newest: .zero),
    ]
    return statuses.map { .answer(FeatureAnswer(shard: shard(), ticket: ticket(), result: .success(StreamAnswer($0)))) }
  }

  mutating func replies() -> [ShardReply] {
    var results = [
      PublishResult(ticket: ticket(), outcome: .accepted(offset(), time())),
      PublishResult(ticket: ticket(), outcome: .duplicate(offset(), time())),
    ]
    var replies: [ShardReply] = []
    for refusal in refusals() {
      results.append(PublishResult(ticket: ticket(), outcome: .refused(refusal)))
      replies.append(.feedEnded(shard(), refusal))
    }
    replies.append(.published(shard(), results))
    replies.append(.newLeader(NodeID(7), of: shard()))
    replies.append(.unstored(FeedPush(shard: shard(), pieces: [unstoredRecords()], upTo: offset())))
    replies += [.unstoredAnswer(shard(), nil), .unstoredAnswer(shard(), .notLeader(NodeID(7)))]
    replies.append(.returned(shard(), ReturnedBatch(attempt: 1 << 40, missingAfter: 7)))
    replies.append(.epochEnded(shard(), Epoch.End(before: Epoch(2), ShardMap(3))))
    let gaps: [ReadGap?] = [
      nil, ReadGap(reason: .expired, from: Offset(.max), to: offset(), skipped: random.next()),
      ReadGap(reason: .foreign, from: .zero, to: offset()), ReadGap(reason: .future, from: .zero, to: .zero),
    ]
    for gap in gaps {
      let page = ReadReply.Page(
        pieces: gap == nil ? [] : [records(2, from: 40), records(1, from: 3)], upTo: offset(), committed: offset(),
        gap: gap, isCurrentValues: random.below(2) == 0, isBehind: random.below(2) == 0, isLast: random.below(2) == 0)
      replies.append(.read(ReadReply(shard: shard(), ticket: ticket(), result: .success(page))))
    }
    let consumer = Consumer(name: "c", filters: filters(), cursor: cursor(), created: time(), updated: time())
    let page = OwnedPage(
      items: [OwnedItem(id: Bytes("c\0"), detail: try! consumer.encoded()), OwnedItem(id: Bytes("k\0a"))],
      hasMore: true, removed: 3)
    replies += [
      .read(ReadReply(shard: shard(), ticket: ticket(), result: .failure(.electing))),
      .history(
        HistoryReply(shard: shard(), ticket: ticket(), result: .success([records(1, from: 9), records(1, from: 4)]))),
      .history(HistoryReply(shard: shard(), ticket: ticket(), result: .failure(.overloaded))),
      .interest(InterestReply(shard: shard(), ticket: ticket(), liveFrom: offset())),
      .interest(InterestReply(shard: shard(), ticket: ticket(), liveFrom: offset(), closed: filters())),
      .answer(ConsumerReply(shard: shard(), ticket: ticket(), result: .success(consumer))),
      .owned(OwnedReply(shard: shard(), ticket: ticket(), result: .success(page))),
      .owned(OwnedReply(shard: shard(), ticket: ticket(), result: .failure(.electing))),
      .answer(ConsumerReply(shard: shard(), ticket: ticket(), result: .failure(.noSuchConsumer))),
      .push(FeedPush(shard: shard(), pieces: [], upTo: offset())),
      .push(FeedPush(shard: shard(), pieces: [records(2, from: 5), records(1, from: 12)], upTo: Offset(20))),
    ]
    return replies + presenceReplies() + sessionReplies() + groupReplies() + streamReplies()
  }
}

func encoded(_ message: NodeMessage, limit: Int = WireLimits.frame) throws(WireError) -> [UInt8] {
  var buffer = ByteBuffer()
  try message.encode(into: &buffer, limit: limit)
  return buffer.freeze().array
}

func decoded(_ bytes: [UInt8]) -> Result<NodeMessage, WireError> {
  do throws(WireError) { return .success(try NodeMessage(decoding: Bytes(bytes))) } catch { return .failure(error) }
}
