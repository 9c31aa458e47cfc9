public import Core
internal import ShardAPI

/// Which messages of a shard have expired, and which will be next.
///
/// All rules share one log, so expired messages lie between others. They are hidden at once, and the `Eraser` frees
/// their space later. Everything here follows from the entries and their times, so all replicas hide the same messages
/// at the same offset, and one that is cut off deletes nothing.
///
/// When the rules change, three things must not happen:
///
/// - A message that has expired must not return under a longer rule. So the former starts stay in force, until a `Sweep`
///   has written them into the heads of the topics.
/// - A reader must still be told of it. So the former `Loss` is kept.
/// - A message must not expire because of bytes that now belong to another rule. So a rule with other topics deletes
///   nothing until the leader has read the log, and has committed its `Census`.
public struct Expiry: Equatable, Sendable {
  /// Messages of some topics are gone.
  struct Loss: Equatable {
    var topics: RetentionRules.Topics
    /// The newest of these messages.
    var last: Offset
    /// The entry that has caused it.
    var cause: Offset
    /// All messages of these topics up to here are gone.
    var start = Offset.zero
  }

  struct RuleUsage: Equatable {
    var tally = Tally()
    /// Where messages can be that are not in the tally yet.
    var uncounted: ClosedRange<Offset>?
    /// About how many bytes of the tally were deleted with their topics.
    var deletedBytes = 0
    /// Whether the tally has messages that were deleted, or `isHalved`.
    var isEstimate = false
    /// Whether a split has halved the tally, and the messages were not counted since.
    var isHalved = false
    /// See `Loss`.
    var lastLost = Offset.zero
    var cause = Offset.zero

    /// Whether the tally is too large by at most 0.1 %, so that a new count would not be worth a read of the log.
    var isNearlyExact: Bool { !isEstimate || (!isHalved && deletedBytes <= tally.bytes / 1000) }

    var oldest: Offset? { uncounted?.lowerBound ?? tally.stretches.first?.first }
  }

  /// The tally of a former rule, kept for the new rule that has most of its topics. A `Census` then reads only the
  /// topics that have moved.
  struct FormerTally {
    let rule: Int
    let range: ClosedRange<Offset>
    let topics: RetentionRules.Topics
    /// Only topics that match one of these have moved to other rules.
    let moved: [Filter]
    var tally: Tally
  }

  /// Beyond this number, the oldest ones become one loss of all topics.
  private static let maximumFormerLosses = 64

  public private(set) var rules = RetentionRules()
  /// One for each rule.
  private(set) var accounts = [RuleUsage()]
  private(set) var formerLosses: [Loss] = []
  public internal(set) var doubts = DoubtfulTimes()
  /// Whether the starts in `formerLosses` are not in the heads of the topics yet. The rules cannot change meanwhile.
  public private(set) var isChanging = false
  /// Whether a `Sweep` can find topics whose messages have all expired.
  public internal(set) var needsSweep = false
  /// No message after this offset has expired.
  public private(set) var expiredUpTo = Offset.zero
  /// How old the messages were that a size has evicted last, when, and under which rule. Snapshots leave it out.
  public private(set) var eviction: (ageMilliseconds: Int64, at: WallTime, rule: Filter?)?
  /// The size of the events and announcements since this value was made or read. It tells a leader when to separate
  /// them. Snapshots leave it out, and no command depends on it.
  public private(set) var eventBytes = 0
  /// The tallies from before the last change of the rules, while every message in them can still be read. Snapshots
  /// leave them out, and no command depends on them.
  private var formerTallies: [FormerTally] = []

  public init() {}

  public static func == (a: Expiry, b: Expiry) -> Bool {
    a.rules == b.rules && a.accounts == b.accounts && a.formerLosses == b.formerLosses && a.doubts == b.doubts
  }

  // MARK: Entries

  @inline(__always) mutating func add(_ record: RecordView, parts: IncompleteRequests.Parts?, toRule index: Int) {
    accounts[index].tally.add(Tally.Stretch(record, parts: parts, under: rules))
    let isEvent = Topic.isSystem(record.topic) && EventTopics.all.contains { $0.matches(record.topic) }
    if isEvent || record.isAnnouncement { eventBytes &+= record.length }
    if accounts[index].tally.exceeds(rules.all[index].bytes) { expire(index, at: record.time, record.offset) }
  }

  /// Lets the messages expire that have reached their age, and returns their number.
  @discardableResult public mutating func expire(at time: WallTime, _ offset: Offset) -> UInt64 {
    let before = expiredMessages
    for index in accounts.indices { expire(index, at: time, offset) }
    return expiredMessages &- before
  }

  private mutating func expire(_ index: Int, at time: WallTime, _ offset: Offset) {
    guard accounts[index].uncounted == nil,
      let newest = accounts[index].tally.expire(by: rules.all[index], at: time, doubts)
    else { return }
    let age = time.milliseconds &- newest.lastTime.milliseconds
    if age < rules.all[index].ageMilliseconds {
      eviction = (age, time, rules.all[index].topics.filter)
    }
    noteExpired(index, at: offset)
  }

  private mutating func noteExpired(_ index: Int, at offset: Offset) {
    needsSweep = true
    expiredUpTo = max(expiredUpTo, accounts[index].tally.start)
    let last = accounts[index].tally.lastExpired
    if last > accounts[index].lastLost { lose(last, ofRule: index, at: offset) }
    accounts[index].deletedBytes = min(accounts[index].deletedBytes, accounts[index].tally.bytes)
    if accounts[index].tally.stretches.isEmpty {
      (accounts[index].isEstimate, accounts[index].isHalved) = (false, false)
    }
  }

  mutating func lose(_ message: Offset, ofRule index: Int, at offset: Offset) {
    accounts[index].lastLost = max(accounts[index].lastLost, message)
    accounts[index].cause = max(accounts[index].cause, offset)
  }

  /// Notes that a client has deleted a topic, or without `bytes` one message, which counts with the average size.
  ///
  /// The tally does not know in which stretches these bytes are, so they keep counting. If they were half of a rule's
  /// size, the other topics would keep only half of their history. A `Census` corrects that, but it reads the log, so
  /// it is requested only when 12.5 % of the rule's size has been deleted.
  mutating func noteDeleted(bytes: UInt64?, of topic: UnsafeRawBufferPointer, at offset: Offset) {
    let index = rules.index(of: topic)
    formerTallies = []
    let held = accounts[index].tally.bytes
    let bytes = bytes ?? UInt64(held) / max(1, accounts[index].tally.stretches.reduce(0) { $0 &+ $1.messages })
    accounts[index].isEstimate = true
    accounts[index].deletedBytes = min(held, accounts[index].deletedBytes + min(held, Int(clamping: bytes)))
    uncountIfMuchIsDeleted(index, at: offset)
  }

  private mutating func uncountIfMuchIsDeleted(_ index: Int, at offset: Offset) {
    if accounts[index].uncounted == nil, accounts[index].deletedBytes >= max(rules.all[index].bytes, 8) / 8 {
      uncount(index, upTo: offset)
    }
  }

  // MARK: Changes

  /// `offset` is that of the last entry before the change.
  public mutating func use(_ new: RetentionRules, after offset: Offset, at time: WallTime) {
    guard !isChanging, new.version >= rules.version else { return }
    let old = Array(zip(exchange(&rules, with: new).all, accounts))
    let ended = old.filter { rule, _ in !new.all.contains { $0.topics == rule.topics } }
    accounts = new.all.map { rule in
      if let (_, kept) = old.first(where: { $0.0.topics == rule.topics }) { return kept }
      let sources = ended.filter { source, _ in rule.topics.filter.map(source.topics.overlaps) ?? true }
      return RuleUsage(uncounted: sources.compactMap(\.1.oldest).min().map { $0...max($0, offset) })
    }
    for (rule, account) in ended {
      remember(Loss(topics: rule.topics, last: account.lastLost, cause: account.cause, start: account.tally.start))
      if account.tally.start > .zero { (isChanging, needsSweep) = (true, true) }
    }
    if !isChanging { endChange() }
    formerTallies = new.all.indices.compactMap { formerTally(for: $0, among: ended, at: time) }
    for (index, rule) in new.all.enumerated() {
      guard let (before, _) = old.first(where: { $0.0.topics == rule.topics }) else { continue }
      if isTooCoarse(accounts[index], for: rule, after: before, time) { uncount(index, upTo: offset) }
    }
  }

  private func formerTally(for index: Int, among ended: [(RetentionRules.Rule, RuleUsage)], at time: WallTime)
    -> FormerTally?
  {
    let rule = rules.all[index]
    let source = ended.first { old, account in
      old.topics.filter == rule.topics.filter && old.topics.except.allSatisfy(rule.topics.except.contains)
        && account.uncounted == nil && account.isNearlyExact && !isTooCoarse(account, for: rule, after: old, time)
    }
    guard let (old, account) = source, let range = accounts[index].uncounted else { return nil }
    let moved = rule.topics.except.filter { !old.topics.except.contains($0) }
    return FormerTally(rule: index, range: range, topics: old.topics, moved: moved, tally: account.tally)
  }

  func formerTally(ofRule index: Int) -> FormerTally? {
    formerTallies.first { $0.rule == index && $0.range == accounts[index].uncounted }
  }

  /// Whether a lowered limit needs a new count. Stretches that were made for a year span up to eleven days, so they
  /// cannot keep just one hour. And a tally that includes deleted messages would let too many others expire.
  private func isTooCoarse(
    _ account: RuleUsage, for rule: RetentionRules.Rule, after old: RetentionRules.Rule, _ time: WallTime
  ) -> Bool {
    guard let oldest = account.tally.stretches.first,
      rule.bytes < old.bytes || rule.ageMilliseconds < old.ageMilliseconds
    else { return false }
    let (held, span) = (account.tally.bytes, time.milliseconds &- oldest.firstTime.milliseconds)
    let share = account.isEstimate ? 1 : 2
    return held / share > rule.bytes || span / Int64(share) > rule.ageMilliseconds
  }

  private mutating func uncount(_ index: Int, upTo offset: Offset) {
    accounts[index].uncounted = accounts[index].oldest.map { $0...max($0, offset) }
    accounts[index].tally.removeAll()
    accounts[index].deletedBytes = 0
    (accounts[index].isEstimate, accounts[index].isHalved) = (false, false)
  }

  mutating func uncountAll(upTo offset: Offset) {
    for index in accounts.indices {
      uncount(index, upTo: offset)
      accounts[index].uncounted = min(accounts[index].tally.start.next, offset)...offset
    }
  }

  /// For the preview of a split. A rule that keeps all of the undivided messages also keeps any part of them.
  mutating func uncountWhatIsDue(at time: WallTime, upTo offset: Offset) {
    formerTallies = []
    for (index, rule) in rules.all.enumerated()
    where accounts[index].uncounted != nil || isDue(accounts[index], at: time, under: rule) {
      uncount(index, upTo: offset)
    }
  }

  /// How many messages have expired since this value was made or read.
  package var expiredMessages: UInt64 { accounts.reduce(0) { $0 &+ $1.tally.expiredMessages } }

  public var hasGuesses: Bool { accounts.contains(where: \.isHalved) }

  mutating func forgetGuesses(upTo offset: Offset) {
    for index in accounts.indices where accounts[index].isHalved { uncount(index, upTo: offset) }
  }

  mutating func restore(_ loss: Loss) {
    remember(loss)
    expiredUpTo = max(expiredUpTo, loss.last)
    endChange()
  }

  private mutating func remember(_ loss: Loss) {
    guard max(loss.last, loss.start) > .zero else { return }
    var loss = loss
    if let index = formerLosses.firstIndex(where: { $0.topics == loss.topics }) {
      let earlier = formerLosses.remove(at: index)
      loss = Loss(
        topics: loss.topics, last: max(loss.last, earlier.last), cause: max(loss.cause, earlier.cause),
        start: max(loss.start, earlier.start))
    }
    formerLosses.append(loss)
  }

  /// The heads of all topics have the former starts.
  mutating func endChange() {
    isChanging = false
    while formerLosses.count > Self.maximumFormerLosses {
      let (a, b) = (formerLosses[0], formerLosses[1])
      formerLosses[0...1] = [
        Loss(topics: RetentionRules.Topics(), last: max(a.last, b.last), cause: max(a.cause, b.cause))
      ]
    }
  }

  /// Completes the tallies with the leader's count. The leader proposes it only under the rules that it has counted
  /// for. A part is ignored unless its rule still waits for exactly that range.
  public mutating func apply(_ census: Census, at offset: Offset) {
    for part in census.parts where part.rule < accounts.count && accounts[part.rule].uncounted == part.range {
      accounts[part.rule].uncounted = nil
      formerTallies.removeAll { $0.rule == part.rule }
      accounts[part.rule].tally.prepend(part.tally)
      if part.tally.start > .zero { noteExpired(part.rule, at: offset) }
      // The census does not know what was published and deleted while the leader was counting.
      uncountIfMuchIsDeleted(part.rule, at: offset)
    }
  }

  /// Adjusts the tallies to a split. A split halves the size limit of each rule whose topics it divides. If the tally
  /// stayed whole, half of the messages would expire at once, so the tally is halved too. Each shard counts its
  /// messages exactly later, when its log no longer has the messages of the other half.
  mutating func keep(_ half: ShardHalf, after test: ShardMap.Test) {
    formerTallies = []
    for (index, rule) in rules.all.enumerated() {
      if rule.topics.isDivided(by: test) {
        accounts[index].tally.halve()
        accounts[index].deletedBytes /= 2
        accounts[index].isEstimate = true
        accounts[index].isHalved = !accounts[index].tally.stretches.isEmpty
      } else if !half.hasTopics(rule.topics, after: test) {
        accounts[index].tally.removeAll()
        (accounts[index].uncounted, accounts[index].deletedBytes) = (nil, 0)
      }
    }
    rules.divide(by: test)
  }

  // MARK: Questions

  /// The records of the topic up to this offset have expired. An earlier rule may have let more expire, which only the
  /// topic's head remembers; `ShardState.floor(of:)` combines both.
  public func start(of topic: UnsafeRawBufferPointer) -> Offset {
    max(accounts[rules.index(of: topic)].tally.start, isChanging ? formerStart(of: topic) : .zero)
  }

  func formerStart(of topic: UnsafeRawBufferPointer) -> Offset {
    formerLosses.reduce(.zero) { $1.start > $0 && $1.topics.contains(topic) ? $1.start : $0 }
  }

  /// The records of each rule up to these offsets have expired.
  public var starts: [Offset] { accounts.map(\.tally.start) }
  /// Whether all expired messages of applications lie before all their other messages.
  public var hasOnlyOneStart: Bool {
    let rule = rules.eventRuleCount
    return accounts.count == rule + 1 && formerLosses.allSatisfy { $0.last <= accounts[rule].tally.start }
  }
  public func rule(of topic: UnsafeRawBufferPointer) -> Int { rules.index(of: topic) }

  /// No older record is kept; nil if there is none.
  public var oldest: Offset? { accounts.compactMap(\.oldest).min() }

  func oldest(matching filters: [Filter]) -> Offset? {
    zip(rules.all, accounts).filter { filters.contains(where: $0.0.topics.overlaps) }.compactMap(\.1.oldest).min()
  }

  var losses: [Loss] {
    formerLosses
      + zip(rules.all, accounts).map {
        Loss(topics: $0.topics, last: $1.lastLost, cause: $1.cause, start: $1.tally.start)
      }
  }

  /// About the size of the messages that are kept; nil while some are not counted.
  public var bytes: Int? {
    accounts.allSatisfy { $0.uncounted == nil } ? accounts.reduce(0) { $0 + $1.tally.bytes - $1.deletedBytes } : nil
  }

  /// Whether something would expire at this time under these rules. Before the first rules are in force, everything counts
  /// for the last one.
  public func isDue(at time: WallTime, under other: RetentionRules) -> Bool {
    zip(other.all.suffix(accounts.count), accounts).contains { rule, account in
      account.uncounted == nil && isDue(account, at: time, under: rule)
    }
  }

  private func isDue(_ account: RuleUsage, at time: WallTime, under rule: RetentionRules.Rule) -> Bool {
    account.tally.exceeds(rule.bytes) || account.tally.end(at: rule.ageMilliseconds, doubts).map { $0 <= time } == true
  }

  /// Whether messages of these topics may have expired at this offset, or after it.
  public func mayHaveExpired(_ filter: Filter, from offset: Offset) -> Bool {
    losses.contains { $0.last >= offset && $0.topics.overlaps(filter) }
  }
}

extension ShardHalf {
  /// For topics that the split has not divided.
  fileprivate func hasTopics(_ topics: RetentionRules.Topics, after test: ShardMap.Test) -> Bool {
    guard case .filter(let taken) = test else { return topics.filter.map(overlaps) ?? true }
    return topics.overlaps(taken) == (shard.index == map.count - 1)
  }
}

extension Expiry: Coded {
  public static let blanks = [Expiry()]

  public func coded(by c: Coder) -> Self {
    var expiry = Expiry()
    expiry.rules = c.value(rules)
    expiry.accounts = c.list(accounts, atMost: RetentionRules.maximumCount, blank: RuleUsage()) {
      RuleUsage(
        tally: c.value($0.tally), uncounted: c.optional($0.uncounted, blank: Offset(1)...Offset(1), c.range),
        deletedBytes: Int(c.number(UInt64($0.deletedBytes)) & (1 << 60 - 1)), isEstimate: c.flag($0.isEstimate),
        isHalved: c.flag($0.isHalved),
        lastLost: c.value($0.lastLost), cause: c.value($0.cause))
    }
    let blank = Loss(topics: RetentionRules.Topics(), last: .zero, cause: .zero)
    expiry.formerLosses = c.list(formerLosses, atMost: 4 * Self.maximumFormerLosses, blank: blank) {
      Loss(topics: $0.topics.coded(by: c), last: c.value($0.last), cause: c.value($0.cause), start: c.value($0.start))
    }
    expiry.isChanging = c.flag(isChanging)
    expiry.needsSweep = c.flag(needsSweep)
    expiry.expiredUpTo = c.value(expiredUpTo)
    let none = DoubtfulTimes()
    expiry.doubts = c.added(1, doubts.isEmpty ? nil : doubts, blank: none) { $0.coded(by: c) } ?? none
    // The next addition needs the tag 3, because stored snapshots can have an unused one with the tag 2.
    c.require(expiry.accounts.count == expiry.rules.all.count, .outOfBounds)
    return expiry
  }
}

extension Coder {
  func range(_ offsets: ClosedRange<Offset>) -> ClosedRange<Offset> {
    let (first, last) = (value(offsets.lowerBound), value(offsets.upperBound))
    require(first > .zero && first <= last, .outOfBounds)
    return first...max(first, last)
  }
}

extension Expiry: StateTable {
  var memory: Int {
    MemoryLayout<Tally.Stretch>.stride * accounts.reduce(0) { $0 + $1.tally.stretches.count }
  }
}
