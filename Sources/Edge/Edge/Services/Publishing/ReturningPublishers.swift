internal import Core

/// The publishers that have just got their results and will send their next messages at once, as they did before.
///
/// They come back one after the other, in several turns. If each turn sent its messages, every small batch would take
/// the whole way through routing, consensus and the journal, only to wait there for the same sync. So the edge collects
/// them, and sends one batch when the last publisher is back. No message waits for a publisher that usually takes
/// longer, or for its own publisher.
struct ReturningPublishers {
  /// A publisher is quick if it is back within twice the time of a commit, and within this time. No message waits
  /// longer.
  static let longestWait = TimeSpan(nanoseconds: 500_000)
  /// A publisher is expected after it was quick this many times in a row.
  static let quickReturnsNeeded: UInt8 = 2
  /// Publishers with the same index displace each other. That many of them fill batches without waiting.
  static let capacity = 256

  private struct Publisher {
    var connection: SlotKey?
    /// Set from a result until the next message.
    var dueAt: Instant?
    /// The number of the last wait that included this publisher.
    var wait: UInt32 = 0
    var quickReturns: UInt8 = 0
  }

  private var publishers = [Publisher](repeating: Publisher(), count: capacity)
  private var wait: (number: UInt32, missing: Int, end: Instant) = (1, 0, .zero)
  private var lastSentAt = Instant.zero

  private static func index(of connection: SlotKey) -> Int { Int(connection.index) & (capacity - 1) }

  /// Until when messages wait for others; nil if they should be sent now.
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
