internal import Core

/// Decides how long to hold back new messages so that they form one batch, like a group commit.
///
/// Many publishers send their next message as soon as they get a result, and those messages arrive spread over several
/// turns. Sent turn by turn, each small batch would pass through routing, Raft and the journal, only to wait for the
/// same disk sync. The edge therefore waits, for at most 0.5 ms, until the publishers that are usually quick have
/// returned. A message never waits for a slow publisher, or for its own publisher.
struct ReturningPublishers {
  /// The longest time that a message is held back. A publisher is *quick* if it publishes again within twice the
  /// duration of a commit, and within this time.
  static let longestWait = TimeSpan(nanoseconds: 500_000)
  /// A publisher is expected after it was quick this many times in a row.
  static let quickReturnsNeeded: UInt8 = 2
  /// The size of the table. Publishers with the same index evict each other, which is harmless: so many publishers fill
  /// batches without waiting.
  static let capacity = 256

  private struct Publisher {
    var connection: SlotKey?
    /// The time by which a quick publisher would be back. It is set from a result until the next message.
    var dueAt: Instant?
    /// The number of the last wait that included this publisher.
    var wait: UInt32 = 0
    var quickReturns: UInt8 = 0
  }

  private var publishers = [Publisher](repeating: Publisher(), count: capacity)
  private var wait: (number: UInt32, missing: Int, end: Instant) = (1, 0, .zero)
  private var lastSentAt = Instant.zero

  private static func index(of connection: SlotKey) -> Int { Int(connection.index) & (capacity - 1) }

  /// The time until which messages are held back, or nil if they should be sent now.
  func waitEnd(at now: Instant) -> Instant? { wait.missing > 0 && now < wait.end ? wait.end : nil }

  mutating func messagesSent(at now: Instant) { lastSentAt = now }

  /// A publisher has got a result. While `isHoldingMessages`, the current wait is not extended.
  mutating func answered(_ connection: SlotKey, at now: Instant, isHoldingMessages: Bool) {
    let index = Self.index(of: connection)
    // Without a disk or another node, the commit took no time.
    guard now > lastSentAt, publishers[index].connection != connection || publishers[index].dueAt == nil else { return }
    if publishers[index].connection != connection {
      stopWaiting(for: index)
      publishers[index] = Publisher(connection: connection)
    }
    let dueAt = now + min(TimeSpan(nanoseconds: 2 * (now - lastSentAt).nanoseconds), Self.longestWait)
    publishers[index].dueAt = dueAt
    guard publishers[index].quickReturns == Self.quickReturnsNeeded, !isHoldingMessages else { return }
    if waitEnd(at: now) == nil { wait = (wait.number &+ 1, 0, dueAt) }
    wait.missing += 1
    publishers[index].wait = wait.number
  }

  /// A publisher has sent messages.
  mutating func published(_ connection: SlotKey, at now: Instant) {
    let index = Self.index(of: connection)
    guard publishers[index].connection == connection, let dueAt = publishers[index].dueAt else { return }
    stopWaiting(for: index)
    publishers[index].dueAt = nil
    publishers[index].quickReturns = now <= dueAt ? min(publishers[index].quickReturns + 1, Self.quickReturnsNeeded) : 0
  }

  private mutating func stopWaiting(for index: Int) {
    guard publishers[index].wait == wait.number else { return }
    publishers[index].wait = wait.number &- 1
    wait.missing -= 1
  }
}
