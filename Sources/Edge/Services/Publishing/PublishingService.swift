internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Security

/// Collects the messages that clients publish in one turn, one batch for each shard, and returns the results to them.
final class PublishingService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  /// Creates the keys of messages that have none.
  private var edgeKey: EdgeKey
  /// The messages of this turn, by shard.
  private var batches: [PublishBatch?]
  /// The size of each shard's last batch. The next one is usually similar, so it need not grow.
  private var lastSizes: [(bytes: Int, entries: Int)]
  private static let smallestReservation = 896
  private static let largestReservation = 64 << 10
  private(set) var hasMessages = false
  /// The last message without a key of its own, until it is acknowledged.
  private var lastPublish: (connection: SlotKey, shard: ShardID, ticket: Ticket, at: Instant)?
  /// The connection whose input is being processed, and when the input arrived.
  var receiving: (connection: SlotKey, at: Instant)?

  init(_ edge: EdgeReactor, keySource: UInt64) {
    self.edge = edge
    edgeKey = EdgeKey(edge: keySource, for: edge.settings.retriesPublishes ? .retryAndOrder : .order)
    batches = [PublishBatch?](repeating: nil, count: edge.settings.shardCount)
    lastSizes = batches.map { _ in (0, 0) }
  }

  /// Sends the messages of this turn.
  func flush() {
    guard hasMessages else { return }
    hasMessages = false
    for index in batches.indices {
      if let batch = batches[index] {
        batches[index] = nil
        lastSizes[index] = (min(batch.records.count, Self.largestReservation), batch.entries.count)
        ask(ShardID(index), .publish(batch, from: id))
      }
    }
  }

  /// Publishes a message of a client. The client's protocol receives the result in `publishFinished`, with the returned number.
  func publish(_ event: EventDraft, for connection: Connection) -> UInt32 {
    let number = edge.requestNumbers.next()
    enqueue(event, edge.ticket(number, of: connection))
    return number
  }

  /// Returns why the client may not publish this message, or nil.
  func refusal(of event: EventDraft, _ connection: Connection) -> Problem? {
    if event.topic.hasPrefix("$") { return Problem(.forbidden, "Topics that begin with '$' are reserved for the system. Publish to another topic.") }
    return connection.access.permissions.allows(.publish, event.topic) ? nil : connection.accessProblem("You may not publish to this topic.")
  }

  /// Adds an event that was received as JSON to its shard's batch.
  func enqueue(_ event: EventDraft, _ ticket: Ticket, wantsAnswer: Bool = true) {
    var draft = RecordDraft()
    draft.flags = RecordFlags(payload: event.payload.bytes, isJSON: event.isJSON)
    if event.retain { draft.flags.insert(.retain) }
    if event.closesTopic { draft.close(hasMessage: event.retain || event.payload.count > 0 || !event.type.isEmpty) }
    draft.timeToLiveMilliseconds = event.timeToLive
    let parts = Bytes(event.topic + event.type + event.contentType + event.key)
    let a = event.topic.utf8.count
    let b = a + event.type.utf8.count
    let c = b + event.contentType.utf8.count
    parts.withUnsafeBytes { bytes in
      event.payload.withUnsafeBytes { payload in
        enqueue(
          draft, topic: UnsafeRawBufferPointer(rebasing: bytes[0..<a]), type: UnsafeRawBufferPointer(rebasing: bytes[a..<b]),
          contentType: UnsafeRawBufferPointer(rebasing: bytes[b..<c]), key: UnsafeRawBufferPointer(rebasing: bytes[c...]), payload: payload,
          PublishEntry(ticket: ticket, length: 0, expectedHead: event.expectedHead, wantsAnswer: wantsAnswer))
      }
    }
  }

  /// Encodes the message into its shard's batch of this turn. It is not encoded again later.
  func enqueue(
    _ draft: RecordDraft, topic: UnsafeRawBufferPointer, type: UnsafeRawBufferPointer, contentType: UnsafeRawBufferPointer,
    key: UnsafeRawBufferPointer, properties: UnsafeRawBufferPointer = UnsafeRawBufferPointer(start: nil, count: 0),
    payload: UnsafeRawBufferPointer, _ entry: PublishEntry
  ) {
    let shard = Topic.shard(of: topic, among: batches.count)
    let batch = batch(for: shard)
    let before = batch.records.count
    if key.isEmpty {
      edgeKey.withNext(followsOtherShard: followsOtherShard(shard, entry.ticket)) {
        draft.encode(
          topic: topic, type: type, contentType: contentType, key: $0, properties: properties, payload: payload, into: &batch.records)
      }
    } else {
      draft.encode(
        topic: topic, type: type, contentType: contentType, key: key, properties: properties, payload: payload, into: &batch.records)
    }
    var entry = entry
    entry.length = batch.records.count - before
    batch.entries.append(entry)
  }

  /// Whether the publisher's previous message may be committed later than its next one, which belongs to `shard`. The next one becomes the
  /// previous one.
  func followsOtherShard(_ shard: ShardID, _ ticket: Ticket) -> Bool {
    let previous = lastPublish
    lastPublish = receiving.map { ($0.connection, shard, ticket, $0.at) }
    guard let previous, let receiving, previous.connection == receiving.connection, previous.shard != shard else { return false }
    // Some publishers want no acknowledgement. After this time, no message would wait for theirs.
    return receiving.at - previous.at < PushSequencer.longestWait
  }

  /// Adds a record whose parts are kept elsewhere.
  func enqueue(
    _ draft: RecordDraft, topic: Bytes, type: Bytes = Bytes(), contentType: Bytes, properties: Bytes = Bytes(), payload: Bytes, _ entry: PublishEntry
  ) {
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    topic.withUnsafeBytes { topic in
      type.withUnsafeBytes { type in
        contentType.withUnsafeBytes { contentType in
          properties.withUnsafeBytes { properties in
            payload.withUnsafeBytes { payload in
              enqueue(draft, topic: topic, type: type, contentType: contentType, key: nothing, properties: properties, payload: payload, entry)
            }
          }
        }
      }
    }
  }

  /// Adds a record that is already encoded.
  func enqueue(encoded record: UnsafeRawBufferPointer, to shard: ShardID, _ entry: PublishEntry) {
    let batch = batch(for: shard)
    batch.records.append(record)
    batch.entries.append(entry)
  }

  /// The batch of a shard for this turn.
  func batch(for shard: ShardID) -> PublishBatch {
    if let open = batches[shard.index] { return open }
    let batch = PublishBatch(capacity: max(Self.smallestReservation, lastSizes[shard.index].bytes))
    batch.entries.reserveCapacity(max(8, lastSizes[shard.index].entries))
    hasMessages = true
    batches[shard.index] = batch
    return batch
  }

  /// Passes the results of a shard to the publishers.
  func handle(_ results: [PublishResult], of shard: ShardID) {
    let edge = edge
    for result in results { handle(result, of: shard, edge) }
  }

  @inline(__always) private func handle(_ result: PublishResult, of shard: ShardID, _ edge: EdgeReactor) {
    if lastPublish?.ticket == result.ticket { lastPublish = nil }
    switch result.outcome {
    case .accepted: edge.counters.published += 1
    case .duplicate: break
    case .refused: edge.counters.publishErrors += 1
    }
    if result.ticket.owner == .sessions { return edge.mqtt.sessions.willPublished(result) }
    guard let connection = edge.connection(of: result.ticket) else { return }
    connection.client.publishFinished(result.ticket.number, shard, result.outcome, connection)
  }

  func isText(_ span: RawSpan, _ range: Range<Int>) -> Bool {
    span.withUnsafeBytes { UTF8Validator.isValid(UnsafeRawBufferPointer(rebasing: $0[range])) }
  }

}

extension RecordFlags {
  /// Determines once whether a payload is text or JSON, for all later renderings.
  init(payload: RawSpan, isJSON: Bool) {
    let isText = payload.withUnsafeBytes { UTF8Validator.isValid($0) }
    self = !isText ? [] : isJSON && JSONValidator.validate(payload) == nil ? [.text, .json] : .text
  }
}
