public import Core

/// Maps Redis channel names, which can contain any byte, to topics and back. The mapping is one-to-one, because a
/// second spelling of a topic would bypass the access rules.
///
/// ```
///   chat/42        ⇄  chat/42
///   socket.io#/#   ⇄  socket.io%23/%23      `%`, and what a topic cannot contain, becomes `%XX`
///   the empty name ⇄  %
///   sharded chat   ⇄  chat%shard
/// ```
///
/// Escaping never depends on another level, so channels that share their first levels map to topics that do too.
public enum ChannelName {
  @inlinable static var shardSuffix: StaticString { "%shard" }

  /// Calls `body` with the topic of a channel. The topic is valid unless it is too long.
  @inlinable public static func withTopic<Result>(
    of name: RawSpan, sharded: Bool = false, _ body: (RawSpan) -> Result
  ) -> Result {
    // Most names consist of these characters: letters, digits and `/-_.:`, among others.
    if !sharded, !name.isEmpty, name.allSatisfy({ $0 > UInt8(ascii: "+") && $0 < 0x7f }) { return body(name) }
    return withTemporaryBytes(count: shardSuffix.utf8CodeUnitCount + 1 + 3 * name.byteCount) { memory in
      let length = escape(name, sharded: sharded, into: &memory)
      return body(memory.bytes.extracting(0..<length))
    }
  }

  /// Calls `body` with the channel of a valid topic. Returns nil if no channel of this kind has this topic.
  @inlinable public static func withName<Result>(
    of topic: RawSpan, sharded: Bool = false, _ body: (RawSpan) -> Result
  ) -> Result? {
    guard topic.first != UInt8(ascii: "$") else { return nil }
    guard topic.contains(UInt8(ascii: "%")) else { return sharded ? nil : body(topic) }
    return withTemporaryBytes(count: topic.byteCount) { memory in
      guard let length = unescape(topic, sharded: sharded, into: &memory) else { return nil }
      return body(memory.bytes.extracting(0..<length))
    }
  }

  public static func isSharded(_ topic: RawSpan) -> Bool {
    topic.extracting(last: shardSuffix.utf8CodeUnitCount).isEqual(to: shardSuffix)
  }

  /// Returns the length of the topic.
  @usableFromInline static func escape(
    _ name: RawSpan, sharded: Bool, into topic: inout MutableRawSpan
  ) -> Int {
    var at = 0
    var length = 0
    func append(_ byte: UInt8) {
      topic.store(byte, at: length)
      length += 1
    }
    func digit(_ value: UInt8) -> UInt8 { value + (value < 10 ? UInt8(ascii: "0") : UInt8(ascii: "A") - 10) }
    if name.isEmpty { append(UInt8(ascii: "%")) }
    while at < name.byteCount {
      let kept = lengthOfCharacter(at: at, in: name)
      for index in at..<at + kept { append(name.byte(at: index)) }
      if kept == 0 {
        append(UInt8(ascii: "%"))
        append(digit(name.byte(at: at) >> 4))
        append(digit(name.byte(at: at) & 15))
      }
      at += max(kept, 1)
    }
    guard sharded else { return length }
    topic.store(shardSuffix.bytes, at: length)
    return length + shardSuffix.utf8CodeUnitCount
  }

  /// Returns 0 if the byte must be escaped.
  private static func lengthOfCharacter(at: Int, in name: RawSpan) -> Int {
    switch name.byte(at: at) {
    case UInt8(ascii: "#"), UInt8(ascii: "%"), UInt8(ascii: "+"), ..<0x20, 0x7f...0xc1: return 0
    case UInt8(ascii: "$"): return at == 0 ? 0 : 1
    case ..<0x7f: return 1
    case let first:
      let length = first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4
      guard at + length <= name.byteCount, UTF8Validator.isValid(name.extracting(at..<at + length))
      else { return 0 }
      // U+0080 to U+009F are control characters.
      return first == 0xc2 && name.byte(at: at + 1) < 0xa0 ? 0 : length
    }
  }

  /// Returns the length of the name, or nil if `escape` does not make this topic of it.
  @usableFromInline static func unescape(
    _ topic: RawSpan, sharded: Bool, into name: inout MutableRawSpan
  ) -> Int? {
    let end = topic.byteCount - (sharded ? shardSuffix.utf8CodeUnitCount : 0)
    var at = 0
    var length = 0
    func value(_ digit: UInt8) -> UInt8 {
      digit &- (digit <= UInt8(ascii: "9") ? UInt8(ascii: "0") : UInt8(ascii: "A") - 10)
    }
    while at < end {
      let isEscaped = topic.byte(at: at) == UInt8(ascii: "%")
      if isEscaped, at + 2 >= end { break }
      name.store(
        isEscaped ? value(topic.byte(at: at + 1)) << 4 | value(topic.byte(at: at + 2)) : topic.byte(at: at), at: length)
      at = at + (isEscaped ? 3 : 1)
      length += 1
    }
    return withTopic(of: name.bytes.extracting(0..<length), sharded: sharded) { $0.isEqual(to: topic) }
      ? length : nil
  }
}
