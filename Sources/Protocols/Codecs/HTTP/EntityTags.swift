import Core

/// Iterates over the entity tags of an `If-Match` or `If-None-Match` header.
public struct EntityTags: Sendable {
  private var at: Int
  private let end: Int
  /// Whether iteration stopped at something that is not an entity tag.
  public private(set) var isMalformed = false

  public init(_ value: Range<Int>) {
    at = value.lowerBound
    end = value.upperBound
  }

  public enum Element: Equatable, Sendable {
    case any
    /// `tag` is the text between the quotes.
    case tag(Range<Int>, isWeak: Bool)
  }

  public mutating func next(in input: RawSpan) -> Element? {
    while at < end, input.byte(at: at).isBlank || input.byte(at: at) == UInt8(ascii: ",") { at += 1 }
    guard at < end else { return nil }
    var element: Element?
    if input.byte(at: at) == UInt8(ascii: "*") {
      element = .any
      at += 1
    } else {
      let isWeak = end - at >= 2 && input.starts(with: "W/", at: at)
      let open = isWeak ? at + 2 : at
      if open < end, input.byte(at: open) == UInt8(ascii: "\"") {
        // Entity tags have no escapes: a backslash is an ordinary character.
        var close = open + 1
        while close < end, input.byte(at: close) != UInt8(ascii: "\"") { close += 1 }
        if close < end {
          element = .tag(open + 1..<close, isWeak: isWeak)
          at = close + 1
        }
      }
    }
    let after = input.trimmed(at..<end).lowerBound
    guard let element, after == end || input.byte(at: after) == UInt8(ascii: ",") else {
      isMalformed = true
      at = end
      return nil
    }
    return element
  }
}
