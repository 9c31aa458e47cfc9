public import Core

/// What a client has read of a topic, and names as the condition of a write: `Tidings-Head` and `If-Match`.
///
/// A value expires without a new offset. Say a seat is held for five minutes, and a client reads the hold just before it
/// ends. With the offset alone, the client could still buy the seat an hour later. So the version of a value with a time
/// to live has a suffix, as in `17-ttl`, and matches only while that value exists.
public struct TopicVersion: Sendable {
  private static let suffix = "-ttl"

  /// The offset of the topic's newest message.
  public let head: Offset
  public let expectsValue: Bool

  public init(head: Offset, expectsValue: Bool) {
    self.head = head
    self.expectsValue = expectsValue
  }

  /// Accepts `7-ttl` and `"7-ttl"`, and whatever `RequestValueParser.expectedHead` accepts.
  public init?(parsing text: String) {
    let quote = text.hasSuffix("\"") ? "\"" : ""
    let expectsValue = text.hasSuffix(Self.suffix + quote)
    let plain = expectsValue ? String(text.dropLast(Self.suffix.count + quote.count)) + quote : text
    guard let head = RequestValueParser.expectedHead(plain) else { return nil }
    self.init(head: head, expectsValue: expectsValue)
  }

  public var text: String { head.description + (expectsValue ? Self.suffix : "") }
}
