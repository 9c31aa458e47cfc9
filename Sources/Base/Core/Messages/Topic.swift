/// The reason why a text is not a valid topic or filter, written for the user who entered it.
public struct TopicError: Error, Equatable, Sendable, CustomStringConvertible {
  public let description: String
  public init(_ description: String) { self.description = description }
}

/// The name under which messages are published: UTF-8 text with levels separated by `/`, without wildcards.
public struct Topic: Hashable, Sendable, CustomStringConvertible {
  public static let maximumLength = 1024

  public let bytes: Bytes

  public init(_ text: String) throws(TopicError) {
    let bytes = Bytes(text)
    if let error = Topic.validationError(bytes.bytes) { throw error }
    self.bytes = bytes
  }

  /// Creates a topic from `bytes`, which must have passed `validationError`.
  public init(trusting bytes: Bytes) { self.bytes = bytes }

  public var description: String { bytes.text }

  /// Returns why `bytes` are not a valid topic, or nil if they are.
  public static func validationError(_ bytes: RawSpan) -> TopicError? {
    if (1...maximumLength).contains(bytes.byteCount), hasOnlyCommonCharacters(bytes) { return nil }
    if let error = sharedValidationError(bytes, noun: "topic") { return error }
    if Filter.hasWildcard(bytes) {
      return TopicError("a topic must not contain the wildcards '+' and '#'; use them only in filters, to subscribe")
    }
    return nil
  }

  /// Nearly all topics consist of the characters from `,` to `~`. Every publish is checked, so this takes eight at once.
  private static func hasOnlyCommonCharacters(_ bytes: RawSpan) -> Bool {
    guard bytes.byteCount >= 8 else { return bytes.allSatisfy { $0 > UInt8(ascii: "+") && $0 < 0x7f } }
    func areCommon(at index: Int) -> Bool {
      let word = bytes.word(at: index)
      // Adding 0x54 sets the highest bit of a byte from 0x2c on, and adding 1 from 0x7f on. Only a byte that has the bit
      // already can carry into the next.
      let uncommon = word | ~(word &+ 0x5454_5454_5454_5454) | (word &+ 0x0101_0101_0101_0101)
      return uncommon & 0x8080_8080_8080_8080 == 0
    }
    var index = bytes.byteCount - 8
    while index > 0, areCommon(at: index) { index -= 8 }
    return index <= 0 && areCommon(at: 0)
  }

  /// Checks the rules that topics and filters share.
  static func sharedValidationError(_ bytes: RawSpan, noun: String) -> TopicError? {
    if bytes.isEmpty { return TopicError("a \(noun) must have at least one character") }
    if bytes.byteCount > maximumLength {
      return TopicError("a \(noun) can have at most \(maximumLength) bytes, this one has \(bytes.byteCount)")
    }
    var isPlain = true
    for index in 0..<bytes.byteCount {
      let byte = bytes.byte(at: index)
      if byte < 0x20 || byte == 0x7f { return TopicError("a \(noun) must not contain control characters") }
      if byte >= 0x80 { isPlain = false }
    }
    if !isPlain {
      var previous: UInt8 = 0
      for index in 0..<bytes.byteCount {
        let byte = bytes.byte(at: index)
        if previous == 0xc2, byte >= 0x80, byte < 0xa0 {
          return TopicError("a \(noun) must not contain control characters")
        }
        previous = byte
      }
      if !UTF8Validator.isValid(bytes) { return TopicError("a \(noun) must be valid UTF-8") }
    }
    return nil
  }

  /// Returns whether the topic is reserved for the system (`$SYS/…`).
  ///
  /// Clients cannot publish to it, and a wildcard at the first level does not match it.
  @inlinable public static func isSystem(_ bytes: RawSpan) -> Bool { bytes.first == UInt8(ascii: "$") }
}

/// A subscription filter: a topic name in which `+` matches one level, and `#` at the end matches all remaining levels.
public struct Filter: Hashable, Sendable, CustomStringConvertible {
  @usableFromInline let text: CompactBytes

  @inlinable public var bytes: Bytes { text.bytes }
  @inlinable public var hasWildcard: Bool { text.flag }

  public init(_ text: String) throws(TopicError) {
    self = try Filter(Bytes(text))
  }

  public init(_ bytes: Bytes) throws(TopicError) {
    if let error = Filter.validationError(bytes.bytes) { throw error }
    text = CompactBytes(bytes, flag: Filter.hasWildcard(bytes.bytes))
  }

  /// The filter that matches only this topic.
  public init(_ topic: Topic) { text = CompactBytes(topic.bytes) }

  /// Two filters that together match every topic that can be stored. `#` alone does not match system topics.
  public static let allTopics = ["#", "$tidings/#"].map { try! Filter($0) }

  public var description: String { bytes.text }

  /// Whether the text contains `+` or `#`.
  public static func hasWildcard(_ text: RawSpan) -> Bool {
    !text.allSatisfy { $0 != UInt8(ascii: "+") && $0 != UInt8(ascii: "#") }
  }

  public static func validationError(_ bytes: RawSpan) -> TopicError? {
    if let error = Topic.sharedValidationError(bytes, noun: "filter") { return error }
    var levelStart = 0
    for index in 0...bytes.byteCount {
      guard index == bytes.byteCount || bytes.byte(at: index) == UInt8(ascii: "/") else { continue }
      let level = bytes.extracting(levelStart..<index)
      if hasWildcard(level) {
        if level.byteCount != 1 {
          return TopicError("a wildcard in a filter must be a whole level, as in 'a/+/b' or 'a/#'")
        }
        if level.first == UInt8(ascii: "#"), index != bytes.byteCount {
          return TopicError("'#' must be the last level of a filter, as in 'a/b/#'")
        }
      }
      levelStart = index + 1
    }
    return nil
  }

  /// Returns whether the filter matches `topic`. O(length), no allocation.
  public func matches(_ topic: RawSpan) -> Bool {
    let filter = bytes
    return hasWildcard ? Filter.matches(filter.bytes, topic) : filter.bytes.isEqual(to: topic)
  }

  static func matches(_ filter: RawSpan, _ topic: RawSpan) -> Bool {
    let slash = UInt8(ascii: "/")
    if Topic.isSystem(topic), let first = filter.first, first == UInt8(ascii: "+") || first == UInt8(ascii: "#") {
      return false
    }
    var f = 0
    var t = 0
    while f < filter.byteCount {
      switch filter.byte(at: f) {
      case UInt8(ascii: "#"):
        return true
      case UInt8(ascii: "+"):
        while t < topic.byteCount, topic.byte(at: t) != slash { t += 1 }
        f += 1
      default:
        while f < filter.byteCount, filter.byte(at: f) != slash {
          guard t < topic.byteCount, topic.byte(at: t) == filter.byte(at: f) else { return false }
          f += 1
          t += 1
        }
        guard t == topic.byteCount || topic.byte(at: t) == slash else { return false }
      }
      // Both positions are at the end of a level.
      if f == filter.byteCount { return t == topic.byteCount }
      f += 1
      if t == topic.byteCount {
        // "a/#" also matches "a".
        return f + 1 == filter.byteCount && filter.byte(at: f) == UInt8(ascii: "#")
      }
      t += 1
    }
    // The filter ends with '/', so its last level is empty. The topic must end here, too.
    return t == topic.byteCount
  }
}
