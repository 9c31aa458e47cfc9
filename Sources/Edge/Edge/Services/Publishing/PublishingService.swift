internal import Core
internal import EdgeKit
internal import Reading
internal import ShardAPI

/// Collects the messages that clients publish, in batches for each shard. They are sent at the end of the turn, unless
/// more are about to arrive.
///
/// All protocols add their records here, so no batch exceeds `PublishBatch.maximumBytes`.
final class PublishingService {
  /// With this many bytes of records, the event loop reads no more input until they are sent. Records can be much
  /// larger than their input.
  static let bytesPerTurn = 2 * PublishBatch.maximumBytes

  private var shardMap: ShardMap
  /// Creates the keys of messages that have none.
  private var edgeKey: EdgeKey
  /// For each shard, the batch that is being filled.
  private var batches: [PublishBatch?]
  /// For each shard, the size of its last batch that was sent. The next one is usually similar, so it need not grow.
  private var sentSizes: [(bytes: Int, entries: Int)]
  private static let smallestReservation = 896
  private static let largestReservation = 64 << 10
  /// Memory for a key with its owner.
  private var ownedKey: [UInt8] = []
  /// Batches that had no room for the next record, oldest first.
  private var fullBatches: [(shard: ShardID, batch: PublishBatch)] = []
  /// The size of the stored records of this turn.
  private(set) var unsentBytes = 0
  /// The size of the records that were sent and have no result. Results do not lower it, so it can be far too high: see
  /// `isCongested`.
  private var unansweredBytes = 0
  var hasMessages: Bool { unsentBytes > 0 }
  var unstored: UnstoredBatches
  var hasUnstored: Bool { unstored.byteCount > 0 }
  /// The size of the records of this turn, stored or not.
  private var collectedBytes: Int { unsentBytes &+ unstored.byteCount }
  var isFull: Bool { collectedBytes >= Self.bytesPerTurn }
  /// The connection whose input is being processed, and when the input arrived.
  private var receiving: (connection: SlotKey, at: Instant)?
  var isReceiving: Bool { receiving != nil }
  /// Whether that input contained a message.
  private var hasReceivedMessage = false
  private var bytesBeforeInput = 0
  /// During `admitRequest`: its number among those of the user, and how many more messages it covers.
  var admitted: (connection: SlotKey, number: Int, messages: Int)?
  private(set) var returning = ReturningPublishers()

  init(shardMap: ShardMap, key: EdgeKey) {
    self.shardMap = shardMap
    edgeKey = key
    unstored = UnstoredBatches(shardMap: shardMap, key: key)
    batches = Array(repeating: nil, count: shardMap.count)
    sentSizes = batches.map { _ in (0, 0) }
  }

  /// The map has one more shard. No batch is being filled.
  func adopt(_ map: ShardMap) {
    shardMap = map
    unstored.adopt(map)
    batches.append(nil)
    sentSizes.append((0, 0))
  }

  func beginInput(of connection: SlotKey, at now: Instant) {
    receiving = (connection, now)
    hasReceivedMessage = false
    bytesBeforeInput = collectedBytes
  }

  /// Returns the size of the records from this input, also of unstored ones: they fill the same queues. Those of an HTTP/2
  /// stream do not count again for its connection.
  @discardableResult func endInput() -> Int {
    if let (connection, now) = receiving.take(), hasReceivedMessage { returning.published(connection, at: now) }
    let collected = collectedBytes
    return collected - exchange(&bytesBeforeInput, with: collected)
  }

  /// Whether more than `limit` bytes of records wait for their shards. `measure` visits all shards, so it is called
  /// only if that is possible.
  @inline(__always) func isCongested(beyond limit: Int, measure: () -> Int) -> Bool {
    guard unansweredBytes + unsentBytes > limit else { return false }
    unansweredBytes = measure()
    return unansweredBytes + unsentBytes > limit
  }

  /// A client gets the result of a publish.
  func answered(_ connection: SlotKey, at now: Instant) {
    returning.answered(connection, at: now, isHoldingMessages: hasMessages)
  }

  /// Sends all messages.
  func flush(at now: Instant, _ send: (ShardID, PublishBatch) -> Void) {
    returning.messagesSent(at: now)
    unansweredBytes += unsentBytes
    unsentBytes = 0
    if !fullBatches.isEmpty { for (shard, batch) in exchange(&fullBatches, with: []) { send(shard, batch) } }
    for index in batches.indices {
      guard let batch = batches[index].take() else { continue }
      sentSizes[index] = (min(batch.records.count, Self.largestReservation), batch.entries.count)
      send(ShardID(index), batch)
    }
  }

  /// Encodes the message into its shard's batch. It is not encoded again later. With access control, the key begins with
  /// the owner that is charged for the record. The two owners differ only for a guest token; see `Account.storedKey`.
  @inline(__always) func enqueue(
    _ message: inout NewMessage, owner: @autoclosure () -> Owner, chargedTo charged: Owner,
    isServer: @autoclosure () -> Bool, _ ticket: Ticket
  ) {
    let shard = message.topic.withUnsafeBytes { shardMap.shard(of: $0) }
    let hasOwner = !charged.isImplicit
    let isOwned = hasOwner || !message.key.isEmpty
    var predecessorKey: Bytes?
    if isOwned || message.predecessorKey != nil {
      let owner = hasOwner ? message.owner ?? owner() : .implicit
      let account = charged == .anonymous && owner.tier == .user ? charged : owner
      if let key = message.predecessorKey {
        storeKey(key.bytes, of: owner, chargedTo: account)
        predecessorKey = Bytes(ownedKey)
      }
      if !message.key.isEmpty {
        storeKey(message.key, of: owner, chargedTo: account)
      } else if hasOwner {
        edgeKey.withNext { account.qualify($0, into: &ownedKey) }
      }
    }
    let length = message.lengthWithoutKey + (isOwned ? ownedKey.count : EdgeKey.length)
    var entry = PublishEntry(
      ticket: ticket, length: 0, expectedHead: message.expectedHead,
      wantsAnswer: message.number != nil && message.endsRequest, continuesRequest: message.continuesRequest,
      isFromServer: hasOwner && isServer())
    entry.expectsValue = message.expectsValue
    let batch = batch(for: shard, adding: length, entry)
    let before = batch.records.count
    if isOwned {
      ownedKey.withUnsafeBytes { message.encode(key: $0.bytes, into: &batch.records) }
    } else {
      edgeKey.withNext {
        message.encode(key: $0.bytes, into: &batch.records)
      }
    }
    entry.length = batch.records.count - before
    if let predecessorKey { entry.predecessor = batch.addPredecessor(predecessorKey) }
    batch.entries.append(entry)
  }

  /// Sets `ownedKey` to the form in which a shard stores a publisher's idempotency key.
  @inline(__always) private func storeKey(_ key: RawSpan, of owner: Owner, chargedTo account: Owner) {
    if account == owner {
      key.withUnsafeBytes { owner.qualify($0, into: &ownedKey) }
    } else {
      owner.qualify(Bytes(copying: key)).withUnsafeBytes { account.qualify($0, into: &ownedKey) }
    }
  }

  /// Adds a record that is already encoded.
  func enqueue(
    encoded record: UnsafeRawBufferPointer, isFromServer: Bool, expectedHead: Offset?,
    _ ticket: Ticket
  ) {
    let shard = shardMap.shard(of: RecordView(trusting: record.baseAddress.unsafelyUnwrapped).topic)
    let entry = PublishEntry(
      ticket: ticket, length: record.count, expectedHead: expectedHead, isFromServer: isFromServer)
    let batch = batch(for: shard, adding: record.count, entry)
    batch.records.append(record)
    batch.entries.append(entry)
  }

  func enqueue(gapMark filter: Filter, in shard: ShardID, _ ticket: Ticket) {
    let topic = GapMark.topic
    let payload = filter.bytes
    var mark = NewMessage(topic: topic.bytes, payload: payload.bytes)
    mark.draft.flags = .noMessage
    let entry = PublishEntry(ticket: ticket, length: mark.lengthWithoutKey + EdgeKey.length)
    let batch = batch(for: shard, adding: entry.length, entry)
    edgeKey.withNext { mark.encode(key: $0.bytes, into: &batch.records) }
    batch.entries.append(entry)
  }

  /// Whether records of this size join the shard's earlier ones in one batch. A shard refuses each batch on its own.
  func hasRoom(for bytes: Int, in shard: ShardID) -> Bool {
    (batches[shard.index]?.records.count ?? 0) + bytes <= PublishBatch.maximumBytes
  }

  /// The batch to which a record of at most `length` bytes is added.
  @inline(__always) private func batch(for shard: ShardID, adding length: Int, _ entry: PublishEntry) -> PublishBatch {
    hasReceivedMessage = true
    unsentBytes += length
    guard let batch = batches[shard.index] else { return beginBatch(for: shard) }
    return batch.records.count + length <= PublishBatch.maximumBytes ? batch : replace(batch, of: shard, before: entry)
  }

  /// The records of one request stay together, so those that precede `entry` move to the new batch. The protocol has
  /// checked that they fit.
  private func replace(_ full: PublishBatch, of shard: ShardID, before entry: PublishEntry) -> PublishBatch {
    let next = PublishBatch()
    let kept = entry.continuesRequest ? full.entries.lastIndex { !$0.continuesRequest } ?? 0 : full.entries.count
    guard kept > 0 else { return full }
    next.entries = Array(full.entries[kept...])
    let keptBytes = next.entries.reduce(full.records.count) { $0 - $1.length }
    full.records.withUnsafeBytes { next.records.append(UnsafeRawBufferPointer(rebasing: $0[keptBytes...])) }
    full.records.truncate(to: keptBytes)
    full.entries.removeLast(next.entries.count)
    fullBatches.append((shard, full))
    batches[shard.index] = next
    return next
  }

  private func beginBatch(for shard: ShardID) -> PublishBatch {
    let size = sentSizes[shard.index]
    let batch = PublishBatch(capacity: max(Self.smallestReservation, size.bytes))
    batch.entries.reserveCapacity(max(8, size.entries))
    batches[shard.index] = batch
    return batch
  }
}
