public import Core

/// The size and age of the messages that a shard keeps under one retention rule.
///
/// The state must decide what expires without reading the disk, and cannot hold an entry for each message. So it adds
/// up consecutive messages in stretches, and a stretch expires as a whole.
///
/// A stretch ends when it has 1/32 of the bytes or of the time of all stretches. With 1 GiB of messages, a new stretch
/// has 32 MiB. So a few hundred stretches are enough, and a limit is exceeded by about 3 %. If the limit is lowered to
/// 10 MiB, the stretches are too coarse, and a `Census` counts the messages again.
public struct Tally: Equatable, Sendable {
  struct Stretch: Equatable {
    var first: Offset
    var last: Offset
    /// 0 if it only has records that change a topic.
    var lastMessage: Offset
    var firstTime: WallTime
    var lastTime: WallTime
    var bytes: Int
    var messages: UInt64
  }

  private static let resolution = 32
  private static let smallestStretch = (bytes: 4096, milliseconds: Int64(250))

  /// Oldest first.
  private(set) var stretches: [Stretch] = []
  private(set) var bytes = 0
  /// The records up to this offset have expired.
  private(set) var start = Offset.zero
  /// The last of them that was a message.
  private(set) var lastExpired = Offset.zero
  /// How many messages have expired, for the preview of a change. Snapshots leave it out.
  public private(set) var expiredMessages: UInt64 = 0

  public init() {}

  @inline(__always) mutating func add(_ new: Stretch) {
    bytes += new.bytes
    let newest = stretches.count - 1
    guard newest >= 0, !isComplete(stretches[newest], at: new.lastTime) else { return stretches.append(new) }
    stretches[newest].extend(by: new)
  }

  @inline(__always) private func isComplete(_ stretch: Stretch, at time: WallTime) -> Bool {
    let span = (time.milliseconds &- stretches[0].firstTime.milliseconds) / Int64(Self.resolution)
    return stretch.bytes >= max(Self.smallestStretch.bytes, bytes / Self.resolution)
      || time.milliseconds &- stretch.firstTime.milliseconds >= max(Self.smallestStretch.milliseconds, span)
  }

  /// Whether the oldest stretch must expire. It goes only when the others fill `size` without it, so that a rule never
  /// keeps less than the operator has asked for.
  @inline(__always) func exceeds(_ size: Int) -> Bool { bytes >= size && bytes - stretches[0].bytes >= size }

  /// When the stretch with this offset, by default the oldest one, reaches this age; nil if never.
  func end(of offset: Offset = .zero, at ageMilliseconds: Int64, _ doubts: DoubtfulTimes) -> WallTime? {
    guard let stretch = stretches.first(where: { $0.last >= offset }) else { return nil }
    let (end, isNever) = doubts.latestTime(of: stretch.lastTime).milliseconds.addingReportingOverflow(ageMilliseconds)
    guard !isNever else { return nil }
    return WallTime(milliseconds: end)
  }

  /// Removes what the rule no longer keeps. Returns the newest of these stretches.
  @discardableResult mutating func expire(by rule: RetentionRules.Rule, at time: WallTime, _ doubts: DoubtfulTimes)
    -> Stretch?
  {
    var newest: Stretch?
    while exceeds(rule.bytes) || end(at: rule.ageMilliseconds, doubts).map({ $0 <= time }) == true {
      let oldest = stretches.removeFirst()
      bytes -= oldest.bytes
      start = oldest.last
      lastExpired = max(lastExpired, oldest.lastMessage)
      expiredMessages &+= oldest.messages
      newest = oldest
    }
    return newest
  }

  /// Adds offsets that have no messages, but may have other records.
  mutating func cover(_ offsets: ClosedRange<Offset>, at time: WallTime) {
    stretches.append(
      Stretch(
        first: offsets.lowerBound, last: offsets.upperBound, lastMessage: .zero, firstTime: time, lastTime: time,
        bytes: 0, messages: 0))
  }

  /// Stops counting a message, because its topic has moved to another rule. The stretch keeps its end and its times, so
  /// it does not expire earlier.
  mutating func subtract(_ moved: Stretch) {
    let index = stretches.lowerBound { $0.last < moved.last }
    guard index < stretches.count, stretches[index].first <= moved.last else { return }
    let size = min(moved.bytes, stretches[index].bytes)
    bytes -= size
    stretches[index].bytes -= size
    stretches[index].messages -= min(moved.messages, stretches[index].messages)
    if stretches[index].messages == 0 { stretches[index].lastMessage = .zero }
  }

  /// Forgets the stretches, but not what has expired.
  mutating func removeAll() {
    stretches = []
    bytes = 0
  }

  mutating func prepend(_ earlier: Tally) {
    stretches = earlier.stretches + stretches
    bytes += earlier.bytes
    start = max(start, earlier.start)
    lastExpired = max(lastExpired, earlier.lastExpired)
  }

  /// Guesses what remains after a split. A stretch does not know its topics, so only a read of the log could tell which
  /// messages went to the other shard. Until that `Census`, each side assumes that it has half.
  mutating func halve() {
    for index in stretches.indices {
      stretches[index].bytes /= 2
      stretches[index].messages -= stretches[index].messages / 2
    }
    bytes = stretches.reduce(0) { $0 + $1.bytes }
  }

  public static func == (a: Tally, b: Tally) -> Bool {
    a.stretches == b.stretches && a.start == b.start && a.lastExpired == b.lastExpired
  }
}

extension Tally.Stretch {
  /// `parts` are the earlier records of the same request, which must expire together with it.
  @inline(__always) init(_ record: RecordView, parts: IncompleteRequests.Parts?, under rules: RetentionRules) {
    let isMessage = !record.isSilent
    self.init(
      first: parts?.offsets.lowerBound ?? record.offset, last: record.offset,
      lastMessage: isMessage ? record.offset : .zero, firstTime: record.time, lastTime: record.time,
      bytes: isMessage && !rules.keepsApart(record) ? record.length + Int(clamping: parts?.bytes ?? 0) : 0,
      messages: isMessage ? 1 + (parts?.count ?? 0) : 0)
  }

  @inline(__always) fileprivate mutating func extend(by later: Self) {
    last = later.last
    lastMessage = max(lastMessage, later.lastMessage)
    lastTime = max(lastTime, later.lastTime)
    bytes += later.bytes
    messages &+= later.messages
  }
}

extension Tally: Coded {
  public static let blanks = [Tally()]
  /// A bound for decoding. Each stretch adds 1/32 to the total, so their number grows only logarithmically, and stays
  /// far below this.
  private static let maximumStretches = 1 << 14

  public func coded(by c: Coder) -> Self {
    var tally = self
    let blank = Stretch(
      first: .zero, last: .zero, lastMessage: .zero, firstTime: .blank, lastTime: .blank, bytes: 0, messages: 0)
    tally.stretches = c.list(stretches, atMost: Self.maximumStretches, blank: blank) {
      Stretch(
        first: c.value($0.first), last: c.value($0.last), lastMessage: c.value($0.lastMessage),
        firstTime: WallTime(milliseconds: c.number($0.firstTime.milliseconds)),
        lastTime: WallTime(milliseconds: c.number($0.lastTime.milliseconds)), bytes: c.number($0.bytes),
        messages: c.number($0.messages))
    }
    tally.start = c.value(start)
    tally.lastExpired = c.value(lastExpired)
    let isValid = tally.stretches.allSatisfy { $0.first > .zero && (0..<1 << 48).contains($0.bytes) }
    c.require(isValid, .outOfBounds)
    tally.bytes = isValid ? tally.stretches.reduce(0) { $0 + $1.bytes } : 0
    return tally
  }
}
