public import Core

/// How much a user may use on this node at the same time; nil: as much as it wants.
public struct UserLimits: Hashable, Sendable {
  /// The highest limit that can be set.
  static let highest = 1_000_000_000

  public var connections: Int?
  /// Messages that the user may publish in a second.
  public var messages: Int?

  public init() {}

  mutating func raise(to limit: UserLimit) {
    switch limit {
    case .connections(let count): connections = max(connections ?? 0, count)
    case .messages(let count): messages = max(messages ?? 0, count)
    }
  }
}

/// What one user uses on this node at the moment.
public struct UserUsage: Sendable {
  private var connections = 0
  /// The messages that the user may publish now. A batch can make it negative; then the user must wait longer.
  private var messages = 0.0
  private var updatedAt: Instant?
  /// The memory that the user's clients hold for their filters and their unsent output.
  public var filterBytes = 0
  public var outputBytes = 0

  public init() {}

  /// Counts a new connection unless the user has as many as it may have.
  public mutating func connect(atMost limit: Int?) -> Bool {
    if let limit, connections >= limit { return false }
    connections += 1
    return true
  }

  public mutating func disconnect() { connections -= 1 }

  /// Counts messages that are being published. Returns false if the user has already published as many as it may.
  public mutating func publish(_ count: Int, perSecond limit: Int, at now: Instant) -> Bool {
    refill(perSecond: limit, at: now)
    guard messages >= 1 else { return false }
    messages -= Double(count)
    return true
  }

  /// Counts messages that are already accepted. Returns whether the user must wait before it publishes more.
  public mutating func mustWait(after count: Int, perSecond limit: Int, at now: Instant) -> Bool {
    refill(perSecond: limit, at: now)
    messages -= Double(count)
    return messages < 1
  }

  /// The messages of one second can arrive at once.
  private mutating func refill(perSecond limit: Int, at now: Instant) {
    let earned = updatedAt.map { Double(max(0, (now - $0).nanoseconds)) / 1e9 * Double(limit) } ?? Double(limit)
    messages = min(Double(limit), messages + earned)
    // Each event loop has the time at which its turn began. If this went back, the time in between would count twice.
    updatedAt = max(updatedAt ?? now, now)
  }

  /// Whether nothing changes if the user is forgotten after `time` without messages.
  public func isIdle(for time: TimeSpan, at now: Instant) -> Bool { connections == 0 && updatedAt.map { now - $0 > time } ?? true }
}

/// The usage of one user, over all event loops of the node.
public protocol SharedUserUsage: AnyObject {
  func update<Result: Sendable>(_ change: (inout UserUsage) -> Result) -> Result
}
