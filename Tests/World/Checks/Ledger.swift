internal import Core
internal import MQTT
internal import MQTTSessions
internal import Replica
internal import Shard
internal import ShardAPI

/// A committed message, as reported by the first replica that committed it.
struct LedgerRecord {
  var offset: Offset
  var topic: Int32
  var message: UInt32
  /// The previous message of the topic.
  var previous: Offset
  /// When subscribers must not receive the message any longer. Nil if it does not expire during the run.
  var expiresAt: Instant?
  /// Whether it became the current value of its topic.
  var isRetained = false
}

/// Everything that was ever committed. All commits, acknowledgements and deliveries are checked against it.
struct Ledger {
  var properties = PropertyCheck()
  struct Shard {
    /// A digest of the entry at each offset, starting with offset 1.
    var entries: [UInt64] = []
    /// The messages among the entries, in order.
    var records: [LedgerRecord] = []
    /// The brokers that served the shard, with their terms.
    var leaders: [(term: UInt64, broker: String)] = []
    /// The offset of each topic's newest message.
    var heads: [Offset]
    /// The offset of each topic's current value.
    var currentValues: [Offset]
    var timeChecker = ShardTimeChecker()

    init(topics: Int) {
      heads = [Offset](repeating: .zero, count: topics)
      currentValues = heads
    }
  }

  private(set) var shards: [Shard]
  /// The position of each message. The index is the message number.
  private(set) var positions: [(shard: Int32, offset: Offset)?] = []
  private(set) var acknowledgedCount = 0
  private(set) var checkedDeliveries = 0
  private(set) var committedCount = 0
  /// The stored messages of the `SimulatedTicker`.
  private(set) var committedTicks = 0
  /// The messages of each topic, against which MQTT deliveries are checked.
  private(set) var topicMessages: TopicMessages
  var sessionChecker: SessionChecker
  var currentTime = Instant.zero
  var sharedSubscriptionChecker = SharedSubscriptionChecker()
  /// Whether subscribers may receive expired messages. If the time of a shard is ahead, it does not advance while the
  /// shard has no leader, so a restart of all brokers after a quiet time extends the life of its messages.
  var toleratesExpired = false
  /// A new shard has begun with a clock that was far behind, because no majority of correct clocks was running, and has
  /// then got the correct time. The guarantees allow that sessions and wills expire at that moment, so the MQTT clients
  /// stop.
  private(set) var haveSessionsAged = false
  private var forbiddenMessages: Set<UInt32> = []

  /// Whether shards remove topics whose messages have all expired. The next message of such a topic has no previous
  /// one.
  private let removesExpiredTopics: Bool

  init(shards: Int, topicMessages: Int, clients: Int, removesExpiredTopics: Bool) {
    self.removesExpiredTopics = removesExpiredTopics
    self.topicMessages = TopicMessages(topics: topicMessages)
    sessionChecker = SessionChecker(clients: clients)
    self.shards = [Shard](repeating: Shard(topics: topicMessages), count: shards)
  }

  /// Checks and records entries that a replica has committed. `knows` is the time at which a majority confirmed the
  /// clock of its broker.
  mutating func checkCommit(_ bytes: Bytes, shard: Int, by broker: String, knows: WallTime?) throws(CheckError) {
    var problem: CheckError?
    bytes.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where problem == nil {
        problem = addEntry(entry, shard, broker, knows)
      }
    }
    if let problem { throw problem }
  }

  private mutating func addEntry(_ entry: RecordView, _ shard: Int, _ broker: String, _ knows: WallTime?) -> CheckError?
  {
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
      let isKnown = knows.map { entry.time >= $0 } ?? false
      let hadCaughtUp = shards[shard].timeChecker.hasCaughtUp
      if let wrong = shards[shard].timeChecker.check(entry.time, at: right, isKnown: isKnown) {
        return CheckError("the entry at offset \(offset) of shard \(shard) \(wrong)")
      }
      if shards[shard].timeChecker.hasCaughtUp, !hadCaughtUp {
        haveSessionsAged = true
        // The keys of the earlier messages have expired as well.
        for record in shards[shard].records { allowDuplicate(record.message) }
      }
    }
    if entry.kind == .command { return applyCommands(of: entry, shard) }
    if entry.kind == .record, entry.topic.starts(with: "n/".utf8) {
      committedTicks += 1
      if entry.payload.first == UInt8(ascii: "u") {
        return CheckError("an unstored message was committed at offset \(offset) of shard \(shard)")
      }
    }
    guard entry.kind == .record, !CheckedStream.isTopic(entry.topic), entry.topic.first != UInt8(ascii: "$") else {
      return nil
    }
    if entry.topic.starts(with: SimulatedMercureClients.prefix.utf8) { return nil }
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
      offset: offset, topic: message.topic, message: message.number, previous: entry.previous,
      expiresAt: LedgerRecord.expiry(of: entry, committed: currentTime), isRetained: entry.flags.contains(.retain))
    guard entry.previous == shards[shard].heads[topic] || (removesExpiredTopics && entry.previous == .zero) else {
      return CheckError(
        "the message at offset \(offset) of shard \(shard) refers to offset \(entry.previous) as the previous message of its topic, not to "
          + "\(shards[shard].heads[topic])")
    }
    shards[shard].heads[topic] = offset
    if entry.flags.contains(.retain) { shards[shard].currentValues[topic] = offset }
    shards[shard].records.append(record)
    while positions.count <= Int(message.number) { positions.append(nil) }
    if let position = positions[Int(message.number)] {
      if topicMessages.mayRepeat(message.number) { return nil }
      return CheckError(
        "message \(message.number) is in the log twice: at offset \(position.offset) of shard \(position.shard) and at offset \(offset) of shard \(shard)"
      )
    }
    positions[Int(message.number)] = (Int32(shard), offset)
    return nil
  }

  private mutating func applyCommands(of entry: RecordView, _ shard: Int) -> CheckError? {
    do {
      for case .feature(.sessions, let command) in try ShardCommand.decode(entry.body) {
        sessionChecker.apply(try command.decode(as: SessionChange.self), of: shard, at: entry.offset, entry.time)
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

  func position(of message: UInt32) -> Position? {
    guard Int(message) < positions.count, let position = positions[Int(message)] else { return nil }
    return Position(ShardID(Int(position.shard)), position.offset)
  }

  /// The next position of a message after what a subscriber has read.
  func position(of message: UInt32, in shard: Int, after seen: LedgerCursor) -> Position? {
    guard topicMessages.mayRepeat(message) else { return nil }
    return shards[shard].records[seen.recordIndex...].first { $0.message == message }.map {
      Position(ShardID(shard), $0.offset)
    }
  }

  /// A publisher without an idempotency key was told that the message is not stored. It must never appear.
  mutating func forbid(_ message: UInt32) { forbiddenMessages.insert(message) }

  /// The position of a message, for log lines.
  func positionText(of message: UInt32) -> String {
    position(of: message).map { "offset \($0.offset) of shard \($0.shard)" } ?? "not committed"
  }

  /// Whether the message is committed.
  func isCommitted(_ message: UInt32) -> Bool { Int(message) < positions.count && positions[Int(message)] != nil }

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

  /// Checks an acknowledgement that a publisher received.
  mutating func checkAcknowledgement(_ message: UInt32, shard: Int, offset: Offset, expectedHead: Offset?)
    throws(CheckError)
  {
    acknowledgedCount += 1
    guard Int(message) < positions.count, let position = positions[Int(message)] else {
      throw CheckError(
        "message \(message) was acknowledged at offset \(offset) of shard \(shard), but it is not committed")
    }
    let isRepetition = topicMessages.mayRepeat(message) && record(at: offset, shard)?.message == message
    guard isRepetition || (position.shard == Int32(shard) && position.offset == offset) else {
      throw CheckError(
        "message \(message) was acknowledged at offset \(offset) of shard \(shard), but it is at offset \(position.offset) of shard \(position.shard)"
      )
    }
    if let expectedHead {
      guard let record = record(at: offset, shard), record.previous == expectedHead else {
        throw CheckError(
          "message \(message) was stored at offset \(offset) of shard \(shard), although offset \(expectedHead) was not the newest of its topic"
        )
      }
    }
  }

  func record(at offset: Offset, _ shard: Int) -> LedgerRecord? {
    let records = shards[shard].records
    let index = Ledger.index(after: Offset(offset.value - 1), in: records)
    return index < records.count && records[index].offset == offset ? records[index] : nil
  }

  /// The index of the first record after `offset`.
  static func index(after offset: Offset, in records: [LedgerRecord]) -> Int {
    records.lowerBound { $0.offset <= offset }
  }

  /// Accounts for the age of a restored backup. If the time of a shard is ahead, because most clocks were wrong, the
  /// shard cannot know how long the backup was stored. Its messages then live longer by that time.
  mutating func extendExpiry(by age: TimeSpan) {
    for shard in shards.indices {
      for index in shards[shard].records.indices {
        if let ends = shards[shard].records[index].expiresAt { shards[shard].records[index].expiresAt = ends + age }
      }
    }
  }

  /// Checks a message that a subscriber received. `seen` is how far the subscriber had read before.
  mutating func checkDelivery(
    _ message: UInt32, _ position: Position, _ topics: TopicSet, seen: inout LedgerCursor, to name: String
  )
    throws(CheckError)
  {
    checkedDeliveries += 1
    let shard = position.shard.index
    let offset = position.offset
    guard offset > seen.offset else {
      throw CheckError(
        "\(name) received offset \(offset) of shard \(shard), although it had already read up to offset \(seen.offset)")
    }
    try checkProgress(upTo: Offset(offset.value - 1), shard: shard, topics, seen: &seen, by: name)
    let record = shards[shard].records[seen.recordIndex]
    if let ends = record.expiresAt, currentTime > ends, !toleratesExpired {
      throw CheckError(
        "\(name) received message \(message) at offset \(offset) of shard \(shard) long after it expired")
    }
    guard topics.contains(record.topic) else {
      throw CheckError("\(name) received offset \(offset) of shard \(shard), which belongs to another topic")
    }
    seen.recordIndex += 1
    seen.offset = offset
  }

  /// Checks that a subscriber has received everything up to `offset`, as its edge reports.
  func checkProgress(upTo offset: Offset, shard: Int, _ topics: TopicSet, seen: inout LedgerCursor, by name: String)
    throws(CheckError)
  {
    guard offset > seen.offset else { return }
    try checkExists(Position(ShardID(shard), offset), for: name)
    let records = shards[shard].records
    while seen.recordIndex < records.count, records[seen.recordIndex].offset <= offset {
      let record = records[seen.recordIndex]
      if topics.contains(record.topic), record.expiresAt == nil {
        throw CheckError(
          "\(name) did not receive message \(record.message) at offset \(record.offset) of shard \(shard)")
      }
      seen.recordIndex += 1
    }
    seen.offset = offset
  }

  func checkExists(_ position: Position, for name: String) throws(CheckError) {
    guard position.offset.value <= UInt64(shards[position.shard.index].entries.count) else {
      throw CheckError(
        "\(name) was moved to offset \(position.offset) of shard \(position.shard), which is not committed")
    }
  }

  /// The next message of these topics that a subscriber must receive.
  func nextMessage(in shard: Int, _ topics: TopicSet, after seen: LedgerCursor) -> LedgerRecord? {
    shards[shard].records[seen.recordIndex...].first { topics.contains($0.topic) && $0.expiresAt == nil }
  }

  /// Checks a current value that a subscriber received when it started at `start`.
  func checkCurrentValue(_ position: Position, at start: Offset, to name: String) throws(CheckError) {
    let records = shards[position.shard.index].records
    guard let record = record(at: position.offset, position.shard.index), record.isRetained, position.offset <= start
    else {
      throw CheckError("\(name) received position \(position) as a current value, which it never was")
    }
    let newer = records[Ledger.index(after: position.offset, in: records)...].first {
      $0.topic == record.topic && $0.isRetained
    }
    if let newer, newer.offset <= start {
      throw CheckError(
        "\(name) received an old value at position \(position): the one at offset \(newer.offset) is newer, and it starts at \(start)"
      )
    }
  }

  /// Checks a retained message that an MQTT client received. The client does not know at which offset its subscription
  /// starts.
  func checkRetained(_ message: UInt32, to name: String) throws(CheckError) {
    guard let position = position(of: message), record(at: position.offset, position.shard.index)?.isRetained == true
    else {
      throw CheckError("\(name) received message \(message) as a retained message, which it never was")
    }
  }

  /// Checks that a subscriber received all current values of its topics.
  func checkCurrentValues(_ received: [Offset], of topics: TopicSet, in shard: Int, at start: Offset, to name: String)
    throws(CheckError)
  {
    var newest: [Int32: LedgerRecord] = [:]
    for record in shards[shard].records
    where record.offset <= start && record.isRetained && topics.contains(record.topic) {
      newest[record.topic] = record
    }
    if let missing = newest.values.filter({ $0.expiresAt == nil && !received.contains($0.offset) }).min(by: {
      $0.offset < $1.offset
    }) {
      throw CheckError(
        "\(name) did not receive the current value at offset \(missing.offset) of shard \(shard), where it starts at \(start)"
      )
    }
  }

  /// Checks the current values that a shard has at the end of the run.
  func checkCurrentValues(_ found: [Offset], shard: Int) throws(CheckError) {
    for offset in shards[shard].currentValues where offset > .zero {
      let ends = record(at: offset, shard)?.expiresAt
      if ends == nil, !found.contains(offset) {
        throw CheckError(
          "the current value at offset \(offset) of shard \(shard) is missing, although it has not expired")
      }
      if let ends, currentTime > ends, found.contains(offset) {
        throw CheckError("the current value at offset \(offset) of shard \(shard) still exists long after it expired")
      }
    }
    for offset in found where !shards[shard].currentValues.contains(offset) {
      throw CheckError(
        "shard \(shard) returned offset \(offset) as a current value, but a newer one exists, or it never was one")
    }
  }

  /// Moves a subscriber to `offset`, because it was notified that the messages before have expired.
  func skip(to offset: Offset, shard: Int, seen: inout LedgerCursor) {
    guard offset > seen.offset else { return }
    seen.offset = offset
    seen.recordIndex = Ledger.index(after: offset, in: shards[shard].records)
  }
}

/// How far a subscriber has read one shard.
struct LedgerCursor {
  var offset = Offset.zero
  /// The index of the next message in `Ledger.Shard.records`.
  var recordIndex = 0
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
