public import Core

/// A Redis subscription whose subscribers are counted: a channel or a pattern.
public enum CountedSubscription {
  case channel(Topic)
  /// The filter covers the topics of all channels that the pattern matches. A user needs a permission for it to use or to
  /// see the pattern.
  case pattern(Glob, within: Filter)

  public var filter: Filter {
    switch self {
    case .channel(let topic): Filter(topic)
    case .pattern(_, let filter): filter
    }
  }

  var holding: Holding {
    switch self {
    case .channel(let topic):
      Holding(kind: ChannelName.isSharded(topic.bytes.bytes) ? .shardChannel : .channel, topic: topic)
    case .pattern(let glob, let filter): Holding(kind: .pattern, topic: .blank, key: glob.text, value: filter.bytes)
    }
  }
}

/// A packed list of topics whose subscribers should be counted. Each entry is one byte that says whether pattern
/// subscribers count too, a u16 length, and the topic.
public struct CountQuestions: Sendable {
  private static let headerLength = 3

  let packed: Bytes
  /// Whether the counts are for messages that are published in the same turn. The leader then counts when it commits
  /// those messages, which is when it delivers them.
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
      let withPatterns = bytes.bytes.byte(at: position) != 0
      let end = start + Int(bytes.bytes.littleEndian(UInt16.self, at: position + 1))
      guard end <= bytes.count else { return nil }
      position = end
      return body(bytes.slice(start..<end), withPatterns)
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

extension CountQuestions: Coded {
  public static let blanks = [CountQuestions(packed: Bytes())]

  public func coded(by c: Coder) -> Self {
    let questions = Self(
      packed: c.bytes(packed, atMost: PresenceLimits.messageBytes + Self.headerLength + Topic.maximumLength),
      awaitsCommit: c.flag(awaitsCommit))
    var position = 0
    var count = 0
    while let length = questions.read(at: &position, { topic, _ in topic.count }) {
      c.require(length <= Topic.maximumLength, .tooLong(limit: Topic.maximumLength))
      count += 1
    }
    c.require(position == questions.packed.count, .truncated)
    c.require(count <= PresenceLimits.messageEntries, .tooMany(limit: PresenceLimits.messageEntries))
    return questions
  }
}
