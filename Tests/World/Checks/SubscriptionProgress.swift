internal import Core

/// A set of simulated topics.
struct TopicSet {
  private var bits: UInt64 = 0

  static func all(of plan: SimulationPlan) -> TopicSet {
    var set = TopicSet()
    set.wildcard = plan.wildcard
    set.bits = (1 << UInt64(plan.topics)) - 1
    return set
  }

  /// The filter that selects all topics at once, if they are not selected one by one.
  private var wildcard: String?
  var isWildcard: Bool { wildcard != nil }

  init(_ topics: Int...) { for topic in topics { bits |= 1 << UInt64(topic) } }

  func contains(_ topic: Int32) -> Bool { topic >= 0 && bits >> UInt64(topic) & 1 == 1 }

  func union(_ other: TopicSet) -> TopicSet {
    var both = self
    both.bits |= other.bits
    both.wildcard = wildcard ?? other.wildcard
    return both
  }

  /// `t1/#` also matches `t1`. With `--shard-by +`, unless a pool has only `t2`, it has the same single shard.
  func filters(in plan: SimulationPlan) -> [String] {
    let rest = plan.shardMap.prefixes.map(\.description) == ["+"] && plan.shardMap.pools.count < 2 ? "/#" : ""
    return wildcard.map { [$0] } ?? (0..<64).filter { bits >> UInt64($0) & 1 == 1 }.map { "t\($0)\(rest)" }
  }
}

/// What a subscriber has received, checked against the ledger with each message and each cursor.
struct SubscriptionProgress {
  let topics: TopicSet
  private(set) var start = SimulatedSubscriber.Start.beginning
  /// What it resumes with; nil if it starts anew.
  var resume: Cursor?
  /// How far it has read each shard; nil if its start is not known yet.
  private(set) var seen: [LedgerCursor?]
  /// Whether the node has confirmed the subscription on this connection. Cursors before that do not cover it.
  private(set) var isConfirmed = false
  /// Shards of which it has received new messages on this connection. Current values must come before them.
  private var hasNewMessages: [Bool]
  /// Where a new subscription starts in each shard, if that is known.
  private var startOffsets: [Offset?]
  /// Current values that came before their start was known.
  private var currentValues: [Position] = []

  init(topics: TopicSet, shards: Int) {
    self.topics = topics
    seen = [LedgerCursor?](repeating: LedgerCursor(), count: shards)
    hasNewMessages = [Bool](repeating: false, count: shards)
    startOffsets = [Offset?](repeating: nil, count: shards)
  }

  /// A reader that continues after a stored cursor.
  init(topics: TopicSet, startingAt cursor: Cursor, shards: Int, _ ledger: Ledger) {
    self.init(topics: topics, shards: shards)
    resume = cursor
    for shard in seen.indices { ledger.skip(to: cursor[ShardID(shard)], shard: shard, seen: &seen[shard]!) }
  }

  mutating func reset(to start: SimulatedSubscriber.Start) {
    self.start = start
    resume = nil
    for shard in seen.indices { seen[shard] = start == .beginning ? LedgerCursor() : nil }
  }

  /// A new connection.
  mutating func begin(in cluster: ClusterID) {
    if start == .beginning, resume == nil { resume = Cursor(cluster: cluster) }
    isConfirmed = false
    currentValues.removeAll()
    for shard in seen.indices {
      hasNewMessages[shard] = false
      startOffsets[shard] = nil
      // Without a cursor it starts anew, whatever it has received.
      if resume == nil { seen[shard] = nil }
    }
  }

  var resumeText: String { resume.map { "cursor \($0)" } ?? "\(start)" }

  var startAsParameter: String {
    if let resume { return "cursor=\(resume)" }
    return start == .currentValues ? "retained=true" : "since=latest"
  }

  var startAsMember: String {
    if let resume { return "\"cursor\":\"\(resume)\"" }
    return start == .currentValues ? "\"retained\":true" : "\"since\":\"latest\""
  }

  mutating func receiveMessage(
    _ number: UInt32, at told: Position?, isCurrent: Bool, _ cluster: SimulatedCluster, by name: String
  ) throws(CheckError) {
    guard let first = cluster.ledger.position(of: number) else {
      throw CheckError("\(name) received message \(number), which is not committed")
    }
    let shard = first.shard.index
    // A repeated MQTT message can be in the log several times.
    let position = told ?? seen[shard].flatMap { cluster.ledger.position(of: number, in: shard, after: $0) } ?? first
    guard cluster.ledger.record(at: position.offset, position.shard.index)?.message == number else {
      throw CheckError("\(name) received message \(number) with position \(position), but it is at \(first)")
    }
    if isCurrent {
      guard !hasNewMessages[shard] else {
        throw CheckError("\(name) received the current value \(number) of shard \(shard) after newer messages")
      }
      guard let start = startOffsets[shard] else { return currentValues.append(position) }
      return try cluster.ledger.checkCurrentValue(position, at: start, to: name)
    }
    hasNewMessages[shard] = true
    if seen[shard] == nil {
      var cursor = LedgerCursor()
      cluster.ledger.skip(to: Offset(position.offset.value - 1), shard: shard, seen: &cursor)
      seen[shard] = cursor
    }
    try cluster.ledger.checkDelivery(number, position, topics, seen: &seen[shard]!, to: name)
  }

  /// Checks a cursor that covers everything before it, and stores it for the next connection.
  mutating func receiveCursor(
    _ cursor: Cursor, isFollowedByValues: Bool = false, _ cluster: SimulatedCluster, by name: String
  ) throws(CheckError) {
    for position in cursor.positions where topics.shards(of: cluster.plan).contains(position.shard.index) {
      let shard = position.shard.index
      if seen[shard] == nil {
        try cluster.ledger.checkExists(position, for: name)
        var start = LedgerCursor()
        cluster.ledger.skip(to: position.offset, shard: shard, seen: &start)
        seen[shard] = start
        startOffsets[shard] = position.offset
        // Over a WebSocket, the current values follow the start.
        let values = currentValues.filter { $0.shard.index == shard }
        for value in values { try cluster.ledger.checkCurrentValue(value, at: position.offset, to: name) }
        if self.start == .currentValues, !isFollowedByValues {
          try cluster.ledger.checkCurrentValues(
            values.map(\.offset), of: topics, in: shard, at: position.offset, to: name)
        }
      } else {
        try cluster.ledger.checkProgress(upTo: position.offset, shard: shard, topics, seen: &seen[shard]!, by: name)
      }
    }
    resume = cursor
  }

  /// The start of a subscription on a WebSocket. Its cursor covers all subscriptions of the connection, the least
  /// advanced one in each shard.
  mutating func receiveStart(_ cursor: Cursor, _ cluster: SimulatedCluster, by name: String) throws(CheckError) {
    isConfirmed = true
    if resume == nil { try receiveCursor(cursor, isFollowedByValues: true, cluster, by: name) }
  }

  /// Checks the response to a poll. It reports all its gaps as one, so it can contain some messages of that range.
  mutating func receiveResponse(_ body: Bytes, _ cluster: SimulatedCluster, by name: String) throws(CheckError) {
    let members = try ReceivedJSON.members(of: body)
    let gap = try members["gap"].map { text throws(CheckError) in try ReceivedJSON.members(of: Bytes(text)) }
    let from = try ReceivedJSON.cursor(gap?["from"] ?? "v1~000000000001")
    let to = try ReceivedJSON.cursor(gap?["to"] ?? "v1~000000000001")
    for event in try ReceivedJSON.elements(of: members["events"] ?? "") {
      let event = try ReceivedJSON.members(of: event)
      let position = try ReceivedJSON.position(event["position"] ?? "")
      if to[position.shard] > from[position.shard], position.offset > from[position.shard],
        seen[position.shard.index] != nil
      {
        let skipped = min(Offset(position.offset.value - 1), to[position.shard])
        cluster.ledger.skip(to: skipped, shard: position.shard.index, seen: &seen[position.shard.index]!)
      }
      let number = SimulatedMessage.number(in: event["data"] ?? "")
      try receiveMessage(number, at: position, isCurrent: event["retained"] == "true", cluster, by: name)
      resume?.advance(to: position)
    }
    if let gap { try receiveGap(gap, cluster, by: name) }
    try receiveCursor(try ReceivedJSON.cursor(members["cursor"] ?? ""), cluster, by: name)
  }

  mutating func receiveGap(_ members: [String: String], _ cluster: SimulatedCluster, by name: String) throws(CheckError)
  {
    guard members["reason"] == "expired", cluster.plan.hasShortRetention else {
      throw CheckError("\(name) received an unexpected gap notice: \(members.sorted { $0.key < $1.key })")
    }
    cluster.report.gaps += 1
    let from = try ReceivedJSON.cursor(members["from"] ?? "")
    let to = try ReceivedJSON.cursor(members["to"] ?? "")
    for position in to.positions where position.offset > from[position.shard] {
      try cluster.ledger.checkExists(position, for: name)
      var cursor = seen[position.shard.index] ?? LedgerCursor()
      cluster.ledger.skip(to: position.offset, shard: position.shard.index, seen: &cursor)
      seen[position.shard.index] = cursor
      resume?.advance(to: position)
    }
  }

  /// A message that the subscriber must still receive.
  func missing(in shard: Int, _ cluster: SimulatedCluster) -> LedgerRecord? {
    guard topics.shards(of: cluster.plan).contains(shard), let seen = seen[shard] else { return nil }
    return cluster.ledger.nextMessage(in: shard, topics, after: seen)
  }
}

extension TopicSet {
  func shards(of plan: SimulationPlan) -> Set<Int> {
    isWildcard
      ? Set(0..<plan.shards) : Set((0..<plan.topics).filter { contains(Int32($0)) }.map { plan.shard(ofTopic: $0) })
  }
}
