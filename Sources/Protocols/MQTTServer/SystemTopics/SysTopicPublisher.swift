internal import Core

/// The subscribers of `$SYS/…` on this event loop, and the values that they received last. Without subscribers it requests
/// nothing from the node.
struct SysTopicPublisher {
  /// How often values are published and loads are sampled. Mosquitto uses the same default.
  static let interval = TimeSpan.seconds(10)

  /// Closed connections are removed when values are published next.
  private(set) var subscribers: [SlotKey] = []
  /// Filters of subscribers that wait for their first values.
  private(set) var pendingFilters: [(key: SlotKey, filter: Filter)] = []
  /// Subscribers that were skipped last time because their queue was full.
  private(set) var skippedSubscribers: [SlotKey] = []
  /// The values that were published last; empty if there are none.
  private(set) var values: [SysTopic] = []
  private var publishedAt: Instant?
  private var isRequestPending = false

  // Message rates, and the totals at the last sample.
  private(set) var load = MQTTLoad()
  private var sampledTraffic = MQTTTraffic()
  private var sampledAt: Instant

  init(at now: Instant) { sampledAt = now }

  mutating func add(_ key: SlotKey) { if !subscribers.contains(key) { subscribers.append(key) } }

  /// Returns whether the caller must request the values from the node.
  mutating func addPending(_ key: SlotKey, for filters: [Filter]) -> Bool {
    for filter in filters { pendingFilters.append((key, filter)) }
    guard !isRequestPending else { return false }
    isRequestPending = true
    return true
  }

  /// Returns whether it is time to request new values.
  mutating func isDue(at now: Instant) -> Bool {
    guard !subscribers.isEmpty, !isRequestPending, publishedAt.map({ now - $0 >= SysTopicPublisher.interval }) ?? true
    else { return false }
    isRequestPending = true
    return true
  }

  /// Stores new values and returns those that changed.
  mutating func update(_ topics: [SysTopic], at now: Instant) -> [SysTopic] {
    isRequestPending = false
    publishedAt = now
    defer { values = topics }
    guard !values.isEmpty else { return [] }
    var before: [Bytes: Bytes] = [:]
    for topic in values { before[topic.name] = topic.value }
    return topics.filter { before[$0.name] != $0.value }
  }

  /// Ends a round with the subscribers that still exist, and those of them that were skipped.
  mutating func finishRound(_ remaining: [SlotKey], skipped late: [SlotKey]) {
    self.subscribers = remaining
    self.skippedSubscribers = late
    pendingFilters = []
    // The next subscriber needs fresh values.
    if remaining.isEmpty {
      values = []
      publishedAt = nil
    }
  }

  func isLoadDue(at now: Instant) -> Bool { now - sampledAt >= SysTopicPublisher.interval }

  mutating func sampleLoad(_ traffic: MQTTTraffic, at now: Instant) {
    load.sample(sampledTraffic, traffic, over: now - sampledAt)
    sampledTraffic = traffic
    sampledAt = now
  }
}
