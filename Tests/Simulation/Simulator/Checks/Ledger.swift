internal import Core
internal import MQTT
internal import MQTTSessions
internal import Replica
internal import Shard
internal import ShardAPI

/// A committed message, as reported by the first replica that committed it.
struct LedgerRecord: CustomStringConvertible {
  /// It names the shard that has appended the message, whatever splits follow.
  var position: Position
  var topic: Int
  var message: UInt32
  /// The previous message of the topic.
  var previous: Offset
  /// When subscribers must not receive the message any longer. Nil if it does not expire during the run.
  var expiresAt: Instant?
  /// Whether it became the current value of its topic.
  var isRetained = false

  var offset: Offset { position.offset }
  var description: String { "message \(message) of t\(topic) at \(position)" }
}

/// Everything that was ever committed. All commits, acknowledgements and deliveries are checked against it.
struct Ledger {
  var properties = PropertyCheck()
  struct Shard {
    /// A digest of the entry at each offset, starting with offset 1. Those of inherited entries are with their author.
    var entries: [UInt64] = []
    /// The brokers that served the shard, with their terms.
    var leaders: [(term: UInt64, broker: String)] = []
    var timeChecker = ShardTimeChecker()
  }

  /// Its offsets ascend through all splits, so one number says how far a subscriber has read it.
  struct Topic {
    var owner = ShardID(0)
    var records: [LedgerRecord] = []
    /// How far the retention of any replica has deleted it.
    var deleted = Offset.zero

    func records(after offset: Offset) -> ArraySlice<LedgerRecord> {
      records[records.lowerBound { $0.offset <= offset }...]
    }
  }

  /// With all splits that are committed.
  private(set) var map = ShardMap(1)
  private(set) var shards = [Shard()]
  private(set) var topics: [Topic]
  /// For each split, the cursor of a subscriber that has left shortly before it.
  private(set) var earlierCursors: [[Position]] = []
  /// The shards of the last plan that the cluster has accepted.
  var promisedShards = 0
  /// The first record of each message, by its number.
  private var places: [(topic: Int, index: Int)?] = []
  private(set) var acknowledgedCount = 0
  private(set) var checkedDeliveries = 0
  private(set) var committedCount = 0
  /// The stored messages of the `SimulatedTicker`.
  private(set) var committedTicks = 0
  /// The messages of each topic, against which MQTT deliveries are checked.
  private(set) var topicMessages: TopicMessages
  var sessionChecker: SessionChecker
  var currentTime = Instant.zero
  /// The highest offset that a leader of each shard has reported as stored. For lookups only.
  var newestAcknowledged: [ShardID: Offset] = [:]
  /// False once the brokers with correct clocks have been no majority.
  var areTimesGuaranteed = true
  var sharedSubscriptionChecker = SharedSubscriptionChecker()
  var attempts = AttemptCheck()
  /// Whether subscribers may receive expired messages. If the time of a shard is ahead, it does not advance while the
  /// shard has no leader, so a restart of all brokers after a quiet time extends the life of its messages.
  var toleratesExpired = false
  /// A new shard has begun with a clock that was far behind, because no majority of correct clocks was running, and has
  /// then got the correct time. The guarantees allow that sessions and wills expire at that moment, so the MQTT clients
  /// stop.
  private(set) var haveSessionsAged = false
  /// It checks the messages of its own topics.
  var database: SimulatedDatabase?
  /// The positions of the messages that the topic of failures has for the webhook.
  private(set) var givenUpByWebhook: Set<Position> = []
  /// The same for the group of workers, each with the offset of its copy. They count as delivered only when they are.
  var givenUpByGroup: [(copy: Offset, message: UInt32)] = []
  /// The offsets of the copies that were removed from that topic, because somebody has sent them again.
  private(set) var removedFailures: Set<Offset> = []
  private var forbiddenMessages: Set<UInt32> = []

  /// Whether shards remove topics whose messages have all expired. The next message of such a topic has no previous
  /// one.
  private let removesExpiredTopics: Bool

  init(topics: Int, clients: Int, removesExpiredTopics: Bool) {
    self.removesExpiredTopics = removesExpiredTopics
    self.topics = Array(repeating: Topic(), count: topics)
    topicMessages = TopicMessages(topics: topics)
    sessionChecker = SessionChecker(clients: clients)
  }

  /// Checks that all maps have the same splits, and adds the shards of a longer one.
  mutating func learn(_ other: ShardMap, from broker: String) throws(CheckError) {
    guard zip(map.splits, other.splits).allSatisfy(==) else {
      throw CheckError("\(broker) has other splits than were committed: \(other.history)")
    }
    guard other.count > map.count else { return }
    for split in other.splits.dropFirst(map.splits.count) {
      if split.offset > .zero { earlierCursors.append(cursor(before: split)) }
      let inherited = [UInt64](repeating: 0, count: Int(split.offset.value))
      shards.append(Shard(entries: inherited, timeChecker: shards[split.parent.index].timeChecker))
    }
    map = other
    for topic in topics.indices { topics[topic].owner = map.shard(of: Bytes("t\(topic)")) }
  }

  private func cursor(before split: ShardMap.Split) -> [Position] {
    let epochStart = map.lastSharedOffset(of: split.parent)
    let halfway = Offset((epochStart.value + split.offset.value) / 2)
    return map.all.map { Position($0, $0 == split.parent ? halfway : Offset(UInt64(shards[$0.index].entries.count))) }
  }

  mutating func recordLoss(of topic: Int, upTo offset: Offset) {
    topics[topic].deleted = max(topics[topic].deleted, offset)
  }

  /// How far these positions cover a topic; nil if they say nothing about it.
  func offset(of positions: [Position], inTopic topic: Int) -> Offset? {
    offset(of: positions, in: topics[topic].owner)
  }

  /// A position also counts for the children of its shard, up to their splits. This does not use the map's own function, which is under test.
  func offset(of positions: [Position], in shard: ShardID) -> Offset? {
    let own = positions.first { $0.shard == shard }?.offset
    guard let origin = map.origin(of: shard), origin.offset > .zero,
      let inParent = offset(of: positions, in: origin.parent)
    else { return own }
    return max(own ?? .zero, min(inParent, origin.offset))
  }

  /// Checks and records entries that a replica has committed.
  mutating func checkCommit(_ bytes: Bytes, shard: Int, by broker: String) throws(CheckError) {
    var problem: CheckError?
    bytes.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where problem == nil {
        problem = addEntry(entry, map.position(ShardID(shard), entry.offset).shard.index, broker)
      }
    }
    if let problem { throw problem }
  }

  private mutating func addEntry(_ entry: RecordView, _ shard: Int, _ broker: String) -> CheckError? {
    let offset = entry.offset
    let digest = UInt64(entry.checksum) << 32 ^ UInt64(entry.length) << 16 ^ entry.term
    let known = shards[shard].entries.count
    // A new replica receives this instead of a deleted message. If another message was erased, a subscriber misses it.
    if entry.kind == .erased, offset.value <= UInt64(known) { return nil }
    if offset.value <= UInt64(known) {
      guard shards[shard].entries[Int(offset.value) - 1] == digest else {
        let term = shards[shard].entries[Int(offset.value) - 1] & 0xffff
        return CheckError(
          "\(broker) committed an entry of term \(entry.term) at offset \(offset) of shard \(shard), but another broker a different entry of term \(term)"
        )
      }
      return nil
    }
    guard offset.value == UInt64(known) + 1 else {
      return CheckError(
        "\(broker) committed offset \(offset) of shard \(shard), but the newest committed offset was \(known)")
    }
    shards[shard].entries.append(digest)
    // Entries of Raft itself are not checked, because nothing expires relative to them. A leader's first entry may have
    // the time of the entry before it.
    if entry.kind == .record || entry.kind == .command {
      let right = SimulatedMachine.correctTime(currentTime)
      let hadCaughtUp = shards[shard].timeChecker.hasCaughtUp
      if let wrong = shards[shard].timeChecker.check(entry, at: right, isGuaranteed: areTimesGuaranteed) {
        return CheckError("the entry at offset \(offset) of shard \(shard) \(wrong)")
      }
      if shards[shard].timeChecker.hasCaughtUp, !hadCaughtUp {
        haveSessionsAged = true
        // The keys of the earlier messages have expired as well.
        for record in topics.filter({ $0.owner.index == shard }).flatMap(\.records) { allowDuplicate(record.message) }
      }
    }
    let position = Position(ShardID(shard), offset)
    if let split = ShardSplit(in: entry) {
      guard Position(split.parent, split.offset) == position else {
        return CheckError("\(broker) committed a split at \(position) with the map \(split.map.history)")
      }
      do { try learn(split.map, from: broker) } catch { return error }
    }
    if entry.kind == .command { return applyCommands(of: entry, shard) }
    if entry.kind == .record, case let owner = map.shard(of: entry.topic), map.position(owner, offset) != position {
      let topic = String(decoding: entry.topic, as: UTF8.self)
      return CheckError("\(broker) committed a message of \(topic) at \(position), but shard \(owner) owns that topic")
    }
    if entry.kind == .record, entry.topic.starts(with: "n/".utf8) {
      committedTicks += 1
      if entry.payload.first == UInt8(ascii: "u") {
        return CheckError("an unstored message was committed at offset \(offset) of shard \(shard)")
      }
    }
    if entry.kind == .record, entry.topic.elementsEqual("$tidings/failures".utf8) {
      if let removal = MessageRemoval(in: entry) { removedFailures.insert(removal.offset) }
      return entry.isSilent ? nil : addFailure(entry)
    }
    guard entry.kind == .record, !CheckedStream.isTopic(entry.topic), entry.topic.first != UInt8(ascii: "$") else {
      return nil
    }
    if entry.topic.starts(with: SimulatedMercureClients.prefix.utf8) { return nil }
    if let database, entry.topic.starts(with: "db/".utf8) { return database.check(entry, at: position) }
    committedCount += 1
    let message = SimulatedMessage(entry)
    if forbiddenMessages.contains(message.number) {
      return CheckError(
        "message \(message.number) was committed at offset \(offset) of shard \(shard), although its publisher was told that it is not stored"
      )
    }
    topicMessages.append(entry, message)
    sharedSubscriptionChecker.recordCommit(message.number)
    if !haveSessionsAged, let problem = sessionChecker.checkPublished(message.number) { return problem }
    let topic = Int(message.topic)
    let record = LedgerRecord(
      position: position, topic: topic, message: message.number, previous: entry.previous,
      expiresAt: LedgerRecord.expiry(of: entry, committed: currentTime), isRetained: entry.flags.contains(.retain))
    let head = topics[topic].records.last?.offset ?? .zero
    guard entry.previous == head || (removesExpiredTopics && entry.previous == .zero) else {
      return CheckError("\(record) refers to offset \(entry.previous) as the previous message, not to \(head)")
    }
    topics[topic].records.append(record)
    if let first = firstRecord(of: message.number) {
      return topicMessages.mayRepeat(message.number)
        ? nil : CheckError("\(first) is in the log twice, also at \(position)")
    }
    while places.count <= Int(message.number) { places.append(nil) }
    places[Int(message.number)] = (topic, topics[topic].records.count - 1)
    return nil
  }

  /// The copy of a message that was given up must say where the message is.
  private mutating func addFailure(_ entry: RecordView) -> CheckError? {
    let properties = MessageProperties(entry)
    // The hostile client has groups of its own.
    guard properties["failed-webhook"] != nil || properties["failed-group"] == Bytes("workers") else { return nil }
    do {
      let position = try ReceivedJSON.position(properties["failed-position"]?.text ?? "")
      let number = SimulatedMessage.number(in: Bytes(copying: entry.payload).text)
      _ = try record(of: number, at: position, toldTo: "the topic of failures")
      if properties["failed-webhook"] != nil {
        givenUpByWebhook.insert(position)
      } else {
        // A failover can lower a job's attempt, but no fault may end a job before its last attempt.
        let attempts = Int(properties["failed-attempts"]?.text ?? "") ?? 0
        guard attempts >= SimulatedWorker.attempts else {
          return CheckError("the group has given up message \(number) after attempt \(attempts), which is not the last")
        }
        givenUpByGroup.append((entry.offset, number))
        self.attempts.recordDeadLetter(of: position)
      }
      return nil
    } catch { return error }
  }

  private mutating func applyCommands(of entry: RecordView, _ shard: Int) -> CheckError? {
    do {
      for case .feature(.sessions, let command, _, _) in try ShardCommand.decode(entry.body) {
        sessionChecker.apply(
          try command.decode(as: SessionChange.self), of: ShardHalf(ShardID(shard), in: map), at: entry.offset,
          entry.time)
      }
      return nil
    } catch { return CheckError("a committed command of shard \(shard) cannot be decoded: \(error)") }
  }

  /// Checks a message that a client received through its shared subscription.
  mutating func checkSharedDelivery(_ message: UInt32, _ qos: MQTTQoS, to client: Int) throws(CheckError) {
    guard isCommitted(message) else {
      throw CheckError(
        "client \(client) received message \(message) through its shared subscription, but the message is not committed"
      )
    }
    try sharedSubscriptionChecker.checkDelivery(message, qos, to: client, mayRepeat: topicMessages.mayRepeat(message))
  }

  /// A repeated MQTT message can be in the log several times.
  func firstRecord(of message: UInt32) -> LedgerRecord? {
    guard Int(message) < places.count, let place = places[Int(message)] else { return nil }
    return topics[place.topic].records[place.index]
  }

  func position(of message: UInt32) -> Position? { firstRecord(of: message)?.position }

  /// Checks the position that a client was told for a message.
  func record(of message: UInt32, at position: Position, toldTo name: String) throws(CheckError) -> LedgerRecord {
    guard let first = firstRecord(of: message) else {
      throw CheckError("\(name) was told that message \(message) is at \(position), but it is not committed")
    }
    let record = topics[first.topic].records(after: Offset(position.offset.value &- 1)).first
    guard let record, record.position == position, record.message == message else {
      throw CheckError("\(name) was told the position \(position) for \(first)")
    }
    return record
  }

  /// A publisher without an idempotency key was told that the message is not stored. It must never appear.
  mutating func forbid(_ message: UInt32) { forbiddenMessages.insert(message) }

  /// The position of a message, for log lines.
  func positionText(of message: UInt32) -> String {
    position(of: message).map { "offset \($0.offset) of shard \($0.shard)" } ?? "not committed"
  }

  /// Whether the message is committed.
  func isCommitted(_ message: UInt32) -> Bool { firstRecord(of: message) != nil }

  /// Allows the message to be in the log twice from now on, because its publisher cannot know whether it was stored.
  mutating func allowDuplicate(_ message: UInt32) { topicMessages.allowDuplicate(message) }

  /// Records a new leader, and checks that no other broker leads in the same term.
  mutating func recordLeader(_ broker: String, shard: Int, term: UInt64) throws(CheckError) {
    if let other = shards[shard].leaders.last(where: { $0.term == term }), other.broker != broker {
      throw CheckError("\(other.broker) and \(broker) both lead shard \(shard) in term \(term)")
    }
    shards[shard].leaders.append((term, broker))
    shards[shard].timeChecker.leaderElected(at: SimulatedMachine.correctTime(currentTime))
  }

  mutating func recordLogEnd(_ last: Offset, shard: Int, term: UInt64) {
    shards[shard].timeChecker.recordLogEnd(last, inTerm: term, at: SimulatedMachine.correctTime(currentTime))
  }

  /// Checks an acknowledgement that a publisher received.
  mutating func checkAcknowledgement(_ message: UInt32, at position: Position, expectedHead: Offset?) throws(CheckError)
  {
    acknowledgedCount += 1
    let record = try record(of: message, at: position, toldTo: "its publisher")
    if let expectedHead, record.previous != expectedHead {
      throw CheckError("\(record) was stored, although offset \(expectedHead) was not the newest of its topic")
    }
  }

  /// Accounts for the age of a restored backup. If the time of a shard is ahead, because most clocks were wrong, the
  /// shard cannot know how long the backup was stored. Its messages then live longer by that time.
  mutating func extendExpiry(by age: TimeSpan) {
    for topic in topics.indices {
      for index in topics[topic].records.indices {
        if let ends = topics[topic].records[index].expiresAt { topics[topic].records[index].expiresAt = ends + age }
      }
    }
  }

  /// Checks a message that a subscriber received. `seen` is how far the subscriber had read its topic before.
  mutating func checkDelivery(_ record: LedgerRecord, seen: inout LedgerCursor, to name: String) throws(CheckError) {
    checkedDeliveries += 1
    guard record.offset > seen.offset else {
      throw CheckError("\(name) received \(record), although it had already read up to offset \(seen.offset)")
    }
    try checkProgress(upTo: Offset(record.offset.value - 1), seen: &seen, by: name, because: "\(record)")
    if let ends = record.expiresAt, currentTime > ends, !toleratesExpired {
      throw CheckError("\(name) received \(record) long after it expired")
    }
    seen.offset = record.offset
  }

  /// Checks that a subscriber has received everything of a topic up to `offset`, as its edge reports.
  func checkProgress(
    upTo offset: Offset, seen: inout LedgerCursor, by name: String, because cause: @autoclosure () -> String
  )
    throws(CheckError)
  {
    guard offset > seen.offset else { return }
    for record in topics[seen.topic].records(after: seen.offset).prefix(while: { $0.offset <= offset })
    where record.expiresAt == nil {
      guard record.offset > topics[seen.topic].deleted else {
        guard record.offset > seen.told else { continue }
        throw CheckError("\(name) was not told that \(record) has expired before it got \(cause())")
      }
      throw CheckError(
        "\(name) did not receive \(record), now in shard \(topics[seen.topic].owner): after offset \(seen.offset), it got \(cause())"
      )
    }
    seen.offset = offset
  }

  func checkExists(_ position: Position, for name: String) throws(CheckError) {
    let shard = position.shard.index
    guard shard < shards.count, position.offset.value <= UInt64(shards[shard].entries.count) else {
      throw CheckError("\(name) was moved to \(position), which is not committed")
    }
  }

  /// The next message of a topic that a subscriber must receive, or be told of.
  func nextMessage(after seen: LedgerCursor) -> LedgerRecord? {
    let excused = min(seen.told, topics[seen.topic].deleted)
    return topics[seen.topic].records(after: max(seen.offset, excused)).first { $0.expiresAt == nil }
  }

  /// Moves a subscriber to the end of a gap, in which all messages must be gone.
  func checkGap(upTo offset: Offset, seen: inout LedgerCursor, by name: String) throws(CheckError) {
    try checkProgress(
      upTo: offset, seen: &seen, by: name, because: "a gap up to offset \(offset), although that message is kept")
  }

  /// The current value of a topic for a subscriber that starts at `start`.
  private func currentValue(of topic: Int, at start: Offset) -> LedgerRecord? {
    topics[topic].records.last { $0.isRetained && $0.offset <= start }
  }

  func checkCurrentValue(_ record: LedgerRecord, at start: Offset, to name: String) throws(CheckError) {
    let current = currentValue(of: record.topic, at: start)
    guard current?.position == record.position else {
      throw CheckError(
        "\(name) starts at offset \(start), and received \(record) as the current value instead of \(current?.description ?? "none")"
      )
    }
  }

  /// Checks a retained message that an MQTT client received. The client does not know at which offset its subscription
  /// starts.
  func checkRetained(_ message: UInt32, to name: String) throws(CheckError) {
    guard firstRecord(of: message)?.isRetained == true else {
      throw CheckError("\(name) received message \(message) as a retained message, which it never was")
    }
  }

  /// Checks a topic of which a subscriber has received no current value.
  func checkNoCurrentValue(of topic: Int, at start: Offset, inPages: Bool, to name: String) throws(CheckError) {
    guard let missing = currentValue(of: topic, at: start), missing.expiresAt == nil else { return }
    // The guarantees allow a later page to leave out a value that was replaced before its turn.
    if inPages, topics[topic].records(after: start).contains(where: \.isRetained) { return }
    throw CheckError("\(name) starts at offset \(start), but did not receive the current value, \(missing)")
  }

  /// Checks the current values at the end of the run.
  func checkCurrentValues(_ found: [Position]) throws(CheckError) {
    let values = topics.compactMap { $0.records.last(where: \.isRetained) }
    for value in values {
      if value.expiresAt == nil, !found.contains(value.position) {
        throw CheckError("\(value) is missing among the current values \(found), although it has not expired")
      }
      if let ends = value.expiresAt, currentTime > ends, found.contains(value.position) {
        throw CheckError("\(value) is still a current value long after it expired")
      }
    }
    for position in found where !values.contains(where: { $0.position == position }) {
      throw CheckError("\(position) was returned as a current value, but a newer one exists, or it never was one")
    }
    guard Set(found).count == found.count else { throw CheckError("a current value is twice in \(found)") }
  }
}

/// How far a subscriber has read one topic.
struct LedgerCursor {
  let topic: Int
  var offset = Offset.zero
  /// What had expired when the last gap named the topic.
  var told = Offset.zero

  mutating func skip(to end: Offset) { offset = max(offset, end) }
}

extension ShardMap {
  /// For the text of a violation.
  var history: String {
    let texts = splits.enumerated().map { index, split in
      let test = if case .filter(let filter) = split.test { "\(filter)" } else { "hash" }
      return "\(index + 1) from \(Position(split.parent, split.offset)) by \(test)"
    }
    return texts.joined(separator: ", ")
  }
}

/// A violated guarantee, without the time.
struct CheckError: Error {
  var text: String
  init(_ text: String) { self.text = text }
}

/// What the simulation writes into a message: its number, as the first digits of the payload, and the number of its
/// topic, in the topic name.
struct SimulatedMessage {
  private static let digits = 8

  var number: UInt32
  var topic: Int32

  init(_ record: RecordView) {
    number = record.payload.prefix(SimulatedMessage.digits).reduce(0) { $0 * 10 + UInt32($1 &- 48) }
    topic = Int32(record.topic[1]) &- 48
  }

  static func payload(_ message: UInt32, padding: Int) -> String {
    let text = String(message)
    return String(repeating: "0", count: digits - text.utf8.count) + text + String(repeating: "Z", count: padding)
  }

  /// The number in a received payload. 0 is never used, and is therefore not committed.
  static func number(in payload: String) -> UInt32 { UInt32(payload.prefix(digits)) ?? 0 }
}
