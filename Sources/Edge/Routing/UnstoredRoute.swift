internal import Core
internal import ShardAPI

/// Sends one edge's unstored messages to the leader of one shard, at most once and without a reply for each. They go
/// through the leader because it already knows the filters of all edges; sending from edge to edge would need a second
/// routing table.
///
/// For flow control, the route asks the broker for a confirmation before the first message, and whenever 25% of
/// `window` is unconfirmed. A publisher that is faster than the leader therefore waits for its results, and no queue
/// between them grows.
struct UnstoredRoute {
  /// Messages wait while this many bytes are not known to have arrived.
  static let window = 1 << 20

  private var waiting = Queue<(request: ShardRequest, batch: PublishBatch, since: Instant)>()
  private(set) var waitingBytes = 0
  /// The broker that has confirmed that it leads.
  private var leader: NodeID?
  private var unconfirmedBytes = 0
  /// The unanswered request for a confirmation, with the number of bytes that were sent before it.
  private var question: (broker: NodeID, at: Instant, bytes: Int)?

  var isWaiting: Bool { !waiting.isEmpty }

  /// Whether the request must wait until the unstored messages that were published before it have been sent.
  func delays(_ routed: RoutedRequest) -> Bool {
    guard let first = waiting.first, case .feature(let request) = routed.request.operation else { return false }
    return request.routing == .afterUnstored && first.since <= routed.requestedAt
  }

  mutating func append(_ batch: PublishBatch, of request: ShardRequest, at now: Instant) {
    waiting.append((request, batch, now))
    waitingBytes += batch.records.count
  }

  /// Sends what the window allows, and gives the publishers their results.
  mutating func flush(
    to broker: NodeID, _ shard: ShardID, at now: Instant, _ settings: RouterSettings, into output: inout RouterOutput
  ) {
    guard let edge = waiting.first?.request.edge else { return }
    func send(_ records: Bytes) {
      output.sends.append(
        RoutedSend(to: broker, shard: shard, request: ShardRequest(edge: edge, ticket: .none, .unstored(records))))
    }
    if leader != broker {
      leader = nil
      unconfirmedBytes = 0
    }
    while leader != nil, unconfirmedBytes < Self.window, isWaiting {
      let batch = waiting.removeFirst().batch
      let records = exchange(&batch.records, with: ByteBuffer()).freeze()
      waitingBytes -= records.count
      unconfirmedBytes += records.count
      send(records)
      let outcome = PublishResult.Outcome.accepted(
        .zero, records.withUnsafeBytes { RecordView(trusting: $0.baseAddress.unsafelyUnwrapped).time })
      var results: [PublishResult] = []
      results.reserveCapacity(batch.entries.count)
      for entry in batch.entries where entry.wantsAnswer {
        results.append(PublishResult(ticket: entry.ticket, outcome: outcome))
      }
      if !results.isEmpty { output.replies.append(.published(shard, results)) }
    }
    assert(isWaiting || waitingBytes == 0, "a wrong size would refuse unstored messages for ever")
    guard leader == nil || unconfirmedBytes >= Self.window / 4 else { return }
    if let question, question.broker == broker, now - question.at < settings.linkTimeout { return }
    question = (broker, now, unconfirmedBytes)
    send(Bytes())
  }

  /// The broker has answered that it leads. Returns false if it was not asked.
  mutating func confirm(_ broker: NodeID) -> Bool {
    guard let asked = question, asked.broker == broker else { return false }
    leader = broker
    question = nil
    unconfirmedBytes = max(0, unconfirmedBytes - asked.bytes)
    return true
  }

  /// Stops sending to the broker until it confirms again that it leads. Call it when the broker has refused messages,
  /// cannot confirm yet, or has lost its link.
  mutating func distrust(_ broker: NodeID) {
    if leader == broker { leader = nil }
    if question?.broker == broker { question = nil }
  }

  /// The waiting messages of one half after a split.
  func messages(of half: ShardHalf) -> UnstoredRoute {
    var route = UnstoredRoute()
    for index in 0..<waiting.count {
      let (request, batch, since) = waiting[index]
      let part = batch.filter { _, record in half.has(topic: record.topic) }
      if !part.entries.isEmpty { route.append(part, of: .publish(part, from: request.edge), at: since) }
    }
    return route
  }

  /// Refuses the messages that have waited for longer than an election takes.
  mutating func refuseExpired(
    _ shard: ShardID, at now: Instant, _ settings: RouterSettings, into refused: inout [ShardReply]
  ) {
    while let first = waiting.first, now - first.since >= settings.electionTimeout {
      waiting.removeFirst()
      waitingBytes -= first.batch.records.count
      refused.append(first.request.refused(leader == nil ? .noQuorum : .overloaded, by: shard))
    }
  }
}
