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

  init(_ topics: Int...) { for topic in topics { bits |= 1 << UInt64(topic) } }

  func contains(_ topic: Int32) -> Bool { topic >= 0 && bits >> UInt64(topic) & 1 == 1 }

  func union(_ other: TopicSet) -> TopicSet {
    var both = self
    both.bits |= other.bits
    both.wildcard = wildcard ?? other.wildcard
    return both
  }

  var members: [Int] { (0..<bits.bitWidth - bits.leadingZeroBitCount).filter { contains(Int32($0)) } }

  /// `t1/#` also matches `t1`. Splits that keep `+` together do not divide it.
  func filters(in plan: SimulationPlan) -> [String] {
    wildcard.map { [$0] } ?? members.map { "t\($0)\(plan.keepsFirstLevelTogether ? "/#" : "")" }
  }

  func shards(in cluster: SimulatedCluster) -> [Int] {
    do { return cluster.ledger.map.shards(of: try filters(in: cluster.plan).map { try Filter($0) }).map(\.index) } catch
    {
      preconditionFailure("\(error)")
    }
  }
}

/// What a subscriber has received, checked against the ledger with each message and each cursor.
struct SubscriptionProgress {
  private struct TopicProgress {
    let topic: Int
    /// Nil if its start is not known yet.
    var seen: LedgerCursor?
    /// Whether its shard has delivered new messages on this connection. Current values must come before them.
    var hasNewMessages = false
    /// Where a new subscription starts, if that is known.
    var start: Offset?
    /// Current values that came before their start was known.
    var currentValues: [LedgerRecord] = []
    /// `LedgerCursor.told` of a gap that came before the start was known.
    var toldBeforeStart = Offset.zero

    func cursor(at offset: Offset) -> LedgerCursor { LedgerCursor(topic: topic, offset: offset, told: toldBeforeStart) }
  }

  let topics: TopicSet
  private(set) var start = SimulatedSubscriber.Start.beginning
  /// What it resumes with; nil if it starts anew.
  var resume: Cursor?
  /// Whether the node has confirmed the subscription on this connection. Cursors before that do not cover it.
  private(set) var isConfirmed = false
  private var progress: [TopicProgress]

  init(topics: TopicSet) {
    self.topics = topics
    progress = topics.members.map { TopicProgress(topic: $0, seen: LedgerCursor(topic: $0)) }
  }

  /// A reader that continues after a stored cursor.
  init(topics: TopicSet, startingAt cursor: Cursor, _ ledger: Ledger) {
    self.init(topics: topics)
    resume = cursor
    for (index, offset) in offsets(of: cursor.positions, ledger) { progress[index].seen?.skip(to: offset) }
  }

  /// What the subscription was told has expired of a topic.
  func told(of topic: Int) -> Offset { progress.first { $0.topic == topic }?.seen?.told ?? .zero }

  /// The offsets are in the order of the topics.
  mutating func needsNoGap(upTo offsets: [Offset]) {
    for (index, each) in progress.enumerated() where each.topic < offsets.count {
      progress[index].seen?.told = offsets[each.topic]
    }
  }

  /// How far these positions cover the elements of `progress`.
  private func offsets(of positions: [Position], _ ledger: Ledger) -> [(index: Int, offset: Offset)] {
    progress.indices.compactMap { index in
      ledger.offset(of: positions, inTopic: progress[index].topic).map { (index, $0) }
    }
  }

  mutating func reset(to start: SimulatedSubscriber.Start) {
    self.start = start
    resume = nil
    progress = topics.members.map {
      TopicProgress(topic: $0, seen: start == .beginning ? LedgerCursor(topic: $0) : nil)
    }
  }

  /// A new connection.
  mutating func begin(in cluster: ClusterID) {
    if start == .beginning, resume == nil { resume = Cursor(cluster: cluster) }
    isConfirmed = false
    // Without a cursor it starts anew, whatever it has received.
    progress = progress.map { TopicProgress(topic: $0.topic, seen: resume == nil ? nil : $0.seen) }
  }

  var resumeText: String { resume.map { "cursor \($0.positions)" } ?? "\(start)" }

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
    guard let first = cluster.ledger.firstRecord(of: number) else {
      throw CheckError("\(name) received message \(number), which is not committed")
    }
    guard let own = progress.firstIndex(where: { $0.topic == first.topic }) else {
      throw CheckError("\(name) received \(first), to which it has not subscribed")
    }
    // A repeated MQTT message can be in the log several times.
    let position =
      told
      ?? cluster.ledger.topics[first.topic].records(after: progress[own].seen?.offset ?? .zero).first {
        $0.message == number
      }?.position
    let record = try cluster.ledger.record(of: number, at: position ?? first.position, toldTo: name)
    if isCurrent {
      guard !progress[own].hasNewMessages else {
        throw CheckError("\(name) received \(record) as a current value after newer messages")
      }
      guard let start = progress[own].start else { return progress[own].currentValues.append(record) }
      return try cluster.ledger.checkCurrentValue(record, at: start, to: name)
    }
    // Clients build cursors from positions, so a message also covers the other topics of its log.
    for (index, offset) in offsets(of: [record.position], cluster.ledger) {
      if offset == record.offset {
        progress[index].hasNewMessages = true
        progress[index].seen =
          progress[index].seen ?? progress[index].cursor(at: Offset(offset.value - 1))
      }
      guard index != own, progress[index].seen != nil else { continue }
      try cluster.ledger.checkProgress(upTo: offset, seen: &progress[index].seen!, by: name, because: "\(record)")
    }
    try cluster.ledger.checkDelivery(record, seen: &progress[own].seen!, to: name)
  }

  /// Checks a cursor that covers everything before it, and stores it for the next connection.
  mutating func receiveCursor(
    _ cursor: Cursor, isFollowedByValues: Bool = false, _ cluster: SimulatedCluster, by name: String
  ) throws(CheckError) {
    for position in cursor.positions { try cluster.ledger.checkExists(position, for: name) }
    for (index, offset) in offsets(of: cursor.positions, cluster.ledger) {
      guard progress[index].seen == nil else {
        try cluster.ledger.checkProgress(
          upTo: offset, seen: &progress[index].seen!, by: name, because: "the cursor \(cursor.positions)")
        continue
      }
      let topic = progress[index].topic
      try begin(index, at: offset, cluster.ledger, by: name)
      // Over a WebSocket, the current values follow the start.
      if start == .currentValues, !isFollowedByValues, progress[index].currentValues.isEmpty {
        try cluster.ledger.checkNoCurrentValue(
          of: topic, at: offset, inPages: cluster.plan.sizes.least.contains("firstValuesPageBytes"), to: name)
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

  /// Checks the response to a poll. Its gap comes before its messages.
  mutating func receiveResponse(_ body: Bytes, _ cluster: SimulatedCluster, by name: String) throws(CheckError) {
    let members = try ReceivedJSON.members(of: body)
    if let gap = members["gap"] { try receiveGap(ReceivedJSON.members(of: Bytes(gap)), cluster, by: name) }
    for event in try ReceivedJSON.elements(of: members["events"] ?? "") {
      let event = try ReceivedJSON.members(of: event)
      let position = try ReceivedJSON.position(event["position"] ?? "")
      let number = SimulatedMessage.number(in: event["data"] ?? "")
      try receiveMessage(number, at: position, isCurrent: event["retained"] == "true", cluster, by: name)
      resume?.advance(to: position)
    }
    try receiveCursor(try ReceivedJSON.cursor(members["cursor"] ?? ""), cluster, by: name)
  }

  mutating func receiveGap(_ members: [String: String], _ cluster: SimulatedCluster, by name: String) throws(CheckError)
  {
    let gap = try ReceivedGap(members, for: topics.filters(in: cluster.plan), cluster, by: name)
    try learnStart(from: gap, cluster.ledger, by: name)
    note(gap, cluster.ledger)
    try skip(gap, cluster.ledger, by: name)
  }

  /// A gap that directly follows the current values begins at the start of the subscription. The next cursor is no
  /// evidence of the start, because it may already have passed a newer value that has expired.
  private mutating func learnStart(from gap: ReceivedGap, _ ledger: Ledger, by name: String) throws(CheckError) {
    for (index, offset) in offsets(of: gap.from.positions, ledger)
    where progress[index].seen == nil && !progress[index].currentValues.isEmpty {
      try begin(index, at: offset, ledger, by: name)
    }
  }

  private mutating func begin(_ index: Int, at offset: Offset, _ ledger: Ledger, by name: String) throws(CheckError) {
    progress[index].seen = progress[index].cursor(at: offset)
    progress[index].start = offset
    for value in progress[index].currentValues { try ledger.checkCurrentValue(value, at: offset, to: name) }
  }

  private mutating func note(_ gap: ReceivedGap, _ ledger: Ledger) {
    for index in progress.indices {
      var seen = progress[index].seen ?? progress[index].cursor(at: .zero)
      gap.tell(&seen, ledger)
      progress[index].toldBeforeStart = seen.told
      progress[index].seen?.told = seen.told
    }
  }

  private mutating func skip(_ gap: ReceivedGap, _ ledger: Ledger, by name: String) throws(CheckError) {
    for index in progress.indices {
      guard let range = gap.range(ofTopic: progress[index].topic, ledger) else { continue }
      var seen = progress[index].seen ?? progress[index].cursor(at: range.to)
      try ledger.checkGap(upTo: range.to, seen: &seen, by: name)
      progress[index].seen = seen
    }
    for position in gap.ends { resume?.advance(to: position) }
  }

  /// A message that the subscriber must still receive.
  func missing(_ ledger: Ledger) -> LedgerRecord? { progress.compactMap { $0.seen.flatMap(ledger.nextMessage) }.first }
}

/// A notice that messages have expired.
struct ReceivedGap {
  let from: Cursor
  private let named: [String]
  /// The positions that it moves.
  let ends: [Position]

  init(_ members: [String: String], for filters: [String], _ cluster: SimulatedCluster, by name: String)
    throws(CheckError)
  {
    guard members["reason"] == "expired", cluster.plan.hasShortRetention else {
      throw CheckError("\(name) received an unexpected gap notice: \(members.sorted { $0.key < $1.key })")
    }
    let from = try ReceivedJSON.cursor(members["from"] ?? "")
    let to = try ReceivedJSON.cursor(members["to"] ?? "")
    cluster.log("\(name) receives a gap from \(from.positions) to \(to.positions)")
    cluster.report.gaps += 1
    self.from = from
    ends = to.positions.filter { $0.offset > from[$0.shard] }
    for end in ends { try cluster.ledger.checkExists(end, for: name) }
    named = try ReceivedJSON.elements(of: members["topics"] ?? "[]").map { String($0.text.dropFirst().dropLast()) }
    guard !named.isEmpty, named.allSatisfy(filters.contains) else {
      throw CheckError("\(name) reads \(filters), and received a gap for \(named)")
    }
    guard
      cluster.retentionCheck.hasLoss(after: from.positions, for: named.compactMap { try? Filter($0) }, cluster.ledger)
    else {
      throw CheckError("\(name) received a gap after \(from.positions), but nothing that \(named) can match is gone")
    }
  }

  func tell(_ seen: inout LedgerCursor, _ ledger: Ledger) {
    let isNamed = Bytes("t\(seen.topic)").withUnsafeBytes { topic in named.contains { try! Filter($0).matches(topic) } }
    if isNamed { seen.told = max(seen.told, ledger.topics[seen.topic].deleted) }
  }

  func range(ofTopic topic: Int, _ ledger: Ledger) -> (from: Offset, to: Offset)? {
    let start = ledger.offset(of: from.positions, inTopic: topic) ?? .zero
    guard let end = ledger.offset(of: ends, inTopic: topic), end > start else { return nil }
    return (start, end)
  }
}
