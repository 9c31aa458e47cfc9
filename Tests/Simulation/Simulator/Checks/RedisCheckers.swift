internal import Core

/// Checks that a Redis subscription receives each message of one topic once and in order, from its confirmation on.
struct RedisDeliveryChecker {
  let topic: Int
  /// Indices in the records of the topic: after the last delivery, and from where on no message may be left out.
  private var next = 0
  private var firstRequired: Int

  /// The client has just received the confirmation.
  init(topic: Int, _ ledger: Ledger) {
    self.topic = topic
    firstRequired = ledger.topics[topic].records.count
  }

  /// Returns what is wrong with a delivery, or nil.
  mutating func check(_ message: UInt32, _ ledger: Ledger) -> String? {
    guard
      let index = ledger.topics[topic].records[next...].firstIndex(where: { $0.message == message })
    else {
      return
        "received message \(message) (\(ledger.positionText(of: message))) twice, out of order, or in the wrong channel"
    }
    if let skipped = missing(before: index, ledger) {
      return "received message \(message), but not message \(skipped) before it"
    }
    next = index + 1
    // It is not known which copy of a repeated message this is.
    firstRequired = ledger.topicMessages.mayRepeat(message) ? max(firstRequired, next) : next
    return nil
  }

  /// A message that the client must still receive.
  func missing(before end: Int = .max, _ ledger: Ledger) -> UInt32? {
    ledger.topics[topic].records.prefix(end).dropFirst(firstRequired).first {
      $0.expiresAt == nil && !ledger.topicMessages.mayRepeat($0.message)
    }?.message
  }
}

/// Checks that the messages of one Redis connection are committed in the order in which it has sent them, also in
/// different shards.
struct RedisOrderChecker {
  private var unanswered: [(message: UInt32, knownShard: ShardID, overtakenBy: UInt32?)] = []
  private var lastAcknowledged: Position?
  /// The newest shard that the edge has shown that it knows.
  private var knownShard = ShardID(0)

  mutating func sent(_ message: UInt32) { unanswered.append((message, knownShard, nil)) }

  /// The ledger has no order between shards, so call this often.
  mutating func observe(_ ledger: Ledger) {
    guard let newest = unanswered.lastIndex(where: { ledger.isCommitted($0.message) }) else { return }
    for index in 0..<newest where !ledger.isCommitted(unanswered[index].message) {
      unanswered[index].overtakenBy = unanswered[newest].message
    }
  }

  /// Returns what is wrong with the reply to the oldest message, or nil.
  mutating func answered(_ message: UInt32, isAcknowledged: Bool, _ ledger: Ledger) -> String? {
    let sent = unanswered.removeFirst()
    guard isAcknowledged else { return nil }
    guard let position = ledger.position(of: message) else {
      return "message \(message) was acknowledged, but it is not committed"
    }
    knownShard = max(knownShard, position.shard)
    if let later = sent.overtakenBy, !Self.areDivided([message, later], after: sent.knownShard, ledger) {
      return "message \(later) was committed before message \(message)"
    }
    guard let last = exchange(&lastAcknowledged, with: position), last.shard == position.shard,
      last.offset > position.offset
    else { return nil }
    return "message \(message) is at \(position), before the previous one at \(last)"
  }

  /// Messages that are on their way to one shard lose their order if a split divides them before either is committed.
  private static func areDivided(_ messages: [UInt32], after known: ShardID, _ ledger: Ledger) -> Bool {
    let positions = messages.compactMap(ledger.position)
    let ancestries = positions.map { ledger.map.ancestry(of: $0.shard) }
    guard let child = ancestries.reduce(Set<ShardID>(), { $0.symmetricDifference($1) }).min() else { return false }
    let split = ledger.map.inherited(by: child)
    return child > known && split > .zero && positions.allSatisfy { $0.offset > split }
  }
}
