public import Core
public import ShardAPI

extension FeatureTag {
  public static let subscriberCounts = FeatureTag(5)
}

/// What is counted.
public enum CountedSubscription: ReportedRow {
  case channel(Topic)
  /// The filter covers the topics of all channels that the pattern matches. A user needs a grant for it to use or to
  /// see the pattern.
  case pattern(Glob, within: Filter)

  public var key: Bytes {
    switch self {
    case .channel(let topic): topic.bytes
    case .pattern(let glob, _): glob.text
    }
  }

  public var byteCount: Int { key.count }
  public var kind: UInt32 { if case .pattern = self { 1 } else { 0 } }

  /// Every shard has all patterns.
  public func belongs(to half: ShardHalf) -> Bool {
    if case .channel(let topic) = self { half.has(topic: topic.bytes) } else { true }
  }

  var filter: Filter {
    switch self {
    case .channel(let topic): Filter(topic)
    case .pattern(_, let filter): filter
    }
  }
}

/// A request of an edge to the leader of a shard.
public enum CountOperation: Sendable {
  case report(Report<CountedSubscription>)
  case count(CountQuestions)
  case list(CountListing)
  /// How many channels, shard channels and patterns have subscribers. The answer is these three `counts`.
  case totals
}

public enum CountAnswer: Sendable {
  case reported
  /// One for each question.
  case counts([UInt32])
  /// Without `next`, the listing of this shard is complete.
  case page([CountedSubscription], next: CountListing?)
}

/// Topics whose subscribers are to be counted, in one piece of memory: each has a flag whether patterns count too, a
/// u16 length, and its bytes.
public struct CountQuestions: Sendable {
  private static let headerLength = 3

  let packed: Bytes
  /// Whether they are for messages that arrive in the same turn. The leader then counts when it commits those, which is
  /// when it delivers them.
  var awaitsCommit = false

  static func append(_ topic: UnsafeRawBufferPointer, withPatterns: Bool, to buffer: inout ByteBuffer) {
    buffer.append(withPatterns ? 1 : 0)
    buffer.append(littleEndian: UInt16(topic.count))
    buffer.append(topic)
  }

  /// Passes the question at `position` to `body`, and moves to the next one. Returns nil if there is no complete one.
  func read<R>(at position: inout Int, _ body: (_ topic: UnsafeRawBufferPointer, _ withPatterns: Bool) -> R) -> R? {
    packed.withUnsafeBytes { bytes in
      let start = position + Self.headerLength
      guard start <= bytes.count else { return nil }
      let withPatterns = bytes[position] != 0
      let end = start + Int(bytes[position + 1]) + Int(bytes[position + 2]) << 8
      guard end <= bytes.count else { return nil }
      position = end
      return body(UnsafeRawBufferPointer(rebasing: bytes[start..<end]), withPatterns)
    }
  }
}

/// Asks for the next page of the channels or patterns that have subscribers.
public struct CountListing: Sendable {
  enum Subject: UInt8 { case channels, shardChannels, patterns }

  var subject: Subject
  /// For the names of channels.
  var glob: Glob?
  /// The leader of this term has yet to examine the entries below `remaining`. Any other leader starts again.
  var term: UInt64 = 0
  var remaining = UInt64.max
}

// MARK: Coding

extension CountOperation: FeatureValue {
  public static let feature = FeatureTag.subscriberCounts
  public static let blanks: [Self] = [.report(.blank), .count(.blank), .list(.blank), .totals]

  public var effect: FeatureEffect { .reads }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .report(let report): c.kind(0, .report(c.value(report)))
    case .count(let questions): c.kind(1, .count(c.value(questions)))
    case .list(let listing): c.kind(2, .list(c.value(listing)))
    case .totals: c.kind(3, .totals)
    }
  }
}

extension CountAnswer: FeatureValue {
  public static let feature = FeatureTag.subscriberCounts
  public static let blanks: [Self] = [.reported, .counts([]), .page([], next: nil)]

  public var isBulk: Bool { if case .page = self { true } else { false } }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .reported: c.kind(0, self)
    case .counts(let counts):
      c.kind(1, .counts(c.list(counts, atMost: CountLimits.messageNames, blank: 0) { c.number($0) }))
    case .page(let found, let next):
      c.kind(2, .page(c.list(found, atMost: CountLimits.messageNames), next: c.optional(next)))
    }
  }
}

extension Glob: Coded {
  public static let blanks = [Glob(Bytes())!]

  public func coded(by c: Coder) -> Glob {
    let text = c.bytes(text, atMost: Self.maximumLength)
    return text == self.text ? self : Glob(text) ?? self
  }
}

extension CountedSubscription {
  public static let blanks: [Self] = [.channel(.blank), .pattern(.blank, within: .blank)]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .channel(let topic): c.kind(0, .channel(c.value(topic)))
    case .pattern(let glob, let filter): c.kind(1, .pattern(c.value(glob), within: c.value(filter)))
    }
  }
}

extension CountQuestions: Coded {
  public static let blanks = [CountQuestions(packed: Bytes())]

  public func coded(by c: Coder) -> Self {
    let questions = Self(
      packed: c.bytes(packed, atMost: CountLimits.messageBytes + Self.headerLength + Topic.maximumLength),
      awaitsCommit: c.flag(awaitsCommit))
    var position = 0
    var count = 0
    while let length = questions.read(at: &position, { topic, _ in topic.count }) {
      c.require(length <= Topic.maximumLength, .tooLong(limit: Topic.maximumLength))
      count += 1
    }
    c.require(position == questions.packed.count, .truncated)
    c.require(count <= CountLimits.messageNames, .tooMany(limit: CountLimits.messageNames))
    return questions
  }
}

extension CountListing: Coded {
  public static let blanks = [CountListing(subject: .channels)]

  public func coded(by c: Coder) -> Self {
    Self(subject: c.choice(subject), glob: c.optional(glob), term: c.number(term), remaining: c.number(remaining))
  }
}
