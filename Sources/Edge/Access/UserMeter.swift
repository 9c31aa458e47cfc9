public import Core
internal import Synchronization

/// What one account uses on this node, over all event loops.
public final class UserMeter: Sendable {
  public struct Usage: Sendable {
    public fileprivate(set) var connections = 0
    public var messages = Buckets()
    /// In bytes.
    public var writes = Buckets()
    /// The bytes that wills, subscriptions, closing and clearing have used after `writes` was used up.
    public var reserve = Buckets()
    /// The memory that the user's clients hold for their filters, and for their unfinished input and unsent output.
    public var filterBytes = 0
    public var outputBytes = 0
    /// How many requests with several messages were admitted.
    public private(set) var admissions = 0

    /// Counts a new connection unless the user has as many as it may have.
    public mutating func connect(atMost limit: Int?) -> Bool {
      if let limit, connections >= limit { return false }
      connections += 1
      return true
    }

    public mutating func disconnect() { connections -= 1 }
    /// For connections that exist already, when changed rules move them to or from this account.
    public mutating func move(connections count: Int) { connections += count }

    /// Returns the number of a new admission.
    public mutating func admit() -> Int {
      admissions += 1
      return admissions
    }
  }

  private let usage = Mutex(Usage())

  public init() {}

  @discardableResult public func update<Result: Sendable>(_ change: (inout Usage) -> Result) -> Result {
    usage.withLock { change(&$0) }
  }

  /// Whether the meter can be discarded, because a new one would allow the user nothing more.
  fileprivate func isIdle(at now: Instant) -> Bool {
    update {
      $0.connections == 0 && $0.messages.isFull(at: now) && $0.writes.isFull(at: now)
        && $0.reserve.isFull(at: now)
    }
  }
}

/// A token bucket for each rate. The clients of one account can have different rates, such as a tenant's old and new
/// plan. In a shared bucket, traffic that the higher rate allows would put the lower rate into debt for months.
public struct Buckets: Sendable {
  private var all: [(rate: Rate, bucket: Bucket)] = []

  public init() {}

  public mutating func charge(_ amount: Int, of rate: Rate, at now: Instant) {
    let index = findOrAdd(rate, at: now)
    all[index].bucket.charge(amount, of: rate, at: now)
  }

  public mutating func chargeUpToHalf(_ amount: Int, of rate: Rate, at now: Instant) {
    let index = findOrAdd(rate, at: now)
    all[index].bucket.chargeUpToHalf(amount, of: rate, at: now)
  }

  public mutating func wait(for rate: Rate, at now: Instant) -> Int? {
    let index = findOrAdd(rate, at: now)
    return all[index].bucket.wait(for: rate, at: now)
  }

  fileprivate func isFull(at now: Instant) -> Bool { all.allSatisfy { $0.bucket.isFull(at: now) } }

  private mutating func findOrAdd(_ rate: Rate, at now: Instant) -> Int {
    if let index = all.firstIndex(where: { $0.rate == rate }) { return index }
    all.removeAll { $0.bucket.isFull(at: now) }
    all.append((rate: rate, bucket: Bucket()))
    return all.count - 1
  }
}

/// A token bucket. A request is admitted while anything is left, and is then charged in full. So a bucket can be in
/// debt.
public struct Bucket: Sendable {
  /// The tokens that are used, rather than those that are left, so that a new bucket is full.
  private var used = 0.0
  private var perSecond = 0.0
  private var updatedAt = Instant.zero

  public init() {}

  public mutating func charge(_ amount: Int, of rate: Rate, at now: Instant) {
    refill(rate, at: now)
    used += Double(amount)
  }

  /// Charges the amount, but stops when half of the bucket is used.
  public mutating func chargeUpToHalf(_ amount: Int, of rate: Rate, at now: Instant) {
    refill(rate, at: now)
    used = max(used, min(used + Double(amount), Double(rate.amount) / 2))
  }

  /// The seconds until the bucket has a token again; nil if it has one now.
  public mutating func wait(for rate: Rate, at now: Instant) -> Int? {
    refill(rate, at: now)
    let missing = used + 1 - Double(rate.amount)
    return missing > 0 ? Int(min(missing / perSecond, Double(Int32.max)).rounded(.up)) : nil
  }

  fileprivate func isFull(at now: Instant) -> Bool { used <= earned(until: now) }

  private func earned(until now: Instant) -> Double { Double(max(0, (now - updatedAt).nanoseconds)) / 1e9 * perSecond }

  private mutating func refill(_ rate: Rate, at now: Instant) {
    perSecond = rate.perSecond
    used = max(0, used - earned(until: now))
    // Each event loop has the time at which its turn began. If this went back, the time in between would count twice.
    updatedAt = max(updatedAt, now)
  }
}

/// The meters of all accounts on a node. A meter is removed only when a new one would allow its user nothing more.
public final class UserMeters: Sendable {
  private static let firstCleanup = 1000

  private struct State {
    var users: [Bytes: UserMeter] = [:]
    var cleanupAt = UserMeters.firstCleanup

    /// Keeps the users whose meter is in use. Otherwise, a user could get two.
    mutating func removeIdleUsers(at now: Instant) {
      var idle: [Bytes] = []
      var index = users.startIndex
      while index != users.endIndex {
        if isKnownUniquelyReferenced(&users.values[index]), users.values[index].isIdle(at: now) {
          idle.append(users.keys[index])
        }
        users.formIndex(after: &index)
      }
      for name in idle { users[name] = nil }
    }
  }

  public let anonymous = UserMeter()
  private let state = Mutex(State())

  public init() {}

  public func meter(of user: String, at now: Instant) -> UserMeter {
    state.withLock { state in
      let name = Bytes(user)
      if let meter = state.users[name] { return meter }
      if state.users.count >= state.cleanupAt {
        state.removeIdleUsers(at: now)
        state.cleanupAt = max(UserMeters.firstCleanup, 2 * state.users.count)
      }
      let meter = UserMeter()
      state.users[name] = meter
      return meter
    }
  }
}
