internal import Core
internal import ShardAPI

/// The batches that a route has queued or sent and that still have unanswered publishes, oldest first.
///
/// Most results arrive in order and match the first batch. For the others there is a table by ticket, built on demand:
/// a shard can refuse a batch before it has stored earlier ones, and a late result may match no publish at all. Both
/// happen just when many publishes are waiting, so a linear search per result would block the event loop for seconds.
struct PublishQueue {
  private var batches = Queue<RoutedBatch>()
  private var lastNumber = 0
  /// The entries of the batches up to the number `lastListed`. For lookups only.
  private var table: [Ticket: (batchNumber: Int, entry: RoutedBatch.Entry)] = [:]
  private var lastListed = 0
  /// The size of the records of all batches.
  private(set) var bytes = 0
  /// When the publish was requested that the shard has accepted last.
  private(set) var acceptedRequestAt: Instant?

  var isEmpty: Bool { batches.isEmpty }
  var indices: Range<Int> { 0..<batches.count }

  subscript(index: Int) -> RoutedBatch {
    _read { yield batches[index] }
    _modify { yield &batches[index] }
  }

  func hasBatch(sentTo broker: NodeID?) -> Bool { indices.contains { batches[$0].sentTo == broker } }

  mutating func append(_ batch: consuming RoutedBatch) {
    lastNumber += 1
    batch.number = lastNumber
    bytes += batch.bytes
    batches.append(batch)
  }

  /// The batch and the entry of an unanswered publish.
  mutating func find(_ ticket: Ticket) -> (batch: Int, entry: RoutedBatch.Entry)? {
    guard !isEmpty else { return nil }
    if let entry = batches[0].firstOpen(ifTicketIs: ticket) { return (0, entry) }
    if lastListed < lastNumber { listNewBatches() }
    guard let (number, entry) = table[ticket] else { return nil }
    let batch = batches.lowerBound { $0.number < number }
    assert(batches[batch].number == number, "the table lists only batches that are in the queue")
    return batches[batch].isOpen(entry.index) ? (batch, entry) : nil
  }

  private mutating func listNewBatches() {
    let first = batches.lowerBound { $0.number <= lastListed }
    for index in first..<batches.count {
      let batch = batches[index]
      batch.forEachEntry { ticket, entry in table[ticket] = (batch.number, entry) }
    }
    lastListed = lastNumber
  }

  /// Returns the result for the publisher, or nil if the publisher does not wait.
  mutating func complete(_ entry: RoutedBatch.Entry, of batch: Int, _ result: PublishResult) -> PublishResult? {
    if case .accepted = result.outcome { acceptedRequestAt = batches[batch].requestedAt }
    let answer = batches[batch].complete(entry, result)
    if batches[batch].isAnswered { release(batches.remove(at: batch)) }
    return answer
  }

  /// The fast path: removes the oldest batches that these results accept completely. Returns the number of results
  /// used.
  mutating func dropAccepted(by results: [PublishResult]) -> Int {
    var count = 0
    while !isEmpty, batches[0].isAccepted(by: results, from: count) {
      count += batches[0].unansweredCount
      let batch = batches.removeFirst()
      acceptedRequestAt = batch.requestedAt
      release(batch)
    }
    return count
  }

  mutating func dropAnswered() {
    for index in indices where batches[index].isAnswered { release(batches[index]) }
    batches.keep { !$0.isAnswered }
  }

  private mutating func release(_ batch: RoutedBatch) {
    bytes -= batch.bytes
    assert(bytes >= 0 && (bytes == 0 || !isEmpty), "a wrong size would refuse publishes for ever, or never")
    guard batch.number <= lastListed else { return }
    // A publish that was answered before the rest of its batch has freed its ticket. A later batch can have it now.
    batch.forEachEntry { ticket, _ in if table[ticket]?.batchNumber == batch.number { table[ticket] = nil } }
    if table.isEmpty { table = [:] }
  }

  /// The unanswered publishes of one half after a split.
  func entries(of half: ShardHalf) -> PublishQueue {
    var part = PublishQueue()
    for index in indices { if let batch = batches[index].entries(of: half) { part.append(batch) } }
    return part
  }
}
