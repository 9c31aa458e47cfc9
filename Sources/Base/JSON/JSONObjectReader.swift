internal import Core

/// Returns the members of an object one by one, as ranges of the input. It validates what it reads and allocates
/// nothing.
///
/// Members are returned in the order of the text. A repeated name is returned each time.
public struct JSONObjectReader: ~Escapable {
  @usableFromInline let bytes: RawSpan
  private var at: Int
  private let end: Int
  private var state = State.before

  enum State { case before, between, after }

  /// Creates a reader for an object that fills `bytes`. Whitespace around the object is allowed.
  @_lifetime(copy bytes)
  public init(_ bytes: RawSpan) {
    self.init(bytes, in: 0..<bytes.byteCount)
  }

  /// Creates a reader for an object that fills `range`. Returned ranges and error offsets are relative to the start of
  /// `bytes`.
  @_lifetime(copy bytes)
  public init(_ bytes: RawSpan, in range: Range<Int>) {
    self.bytes = bytes.extracting(0..<range.upperBound)
    at = range.lowerBound
    end = range.upperBound
  }

  /// Returns the next member, or nil after the last one. Throws if anything but whitespace follows the object.
  @_lifetime(self: copy self)
  public mutating func next() throws(JSONError) -> JSONMember? {
    var expecting = JSONError.Reason.expectedName
    at = JSONScanner.skipSpace(bytes, from: at)
    switch state {
    case .after: return nil
    case .before:
      guard at < end else { throw JSONError(.empty, in: bytes, at: at) }
      guard bytes.byte(at: at) == UInt8(ascii: "{") else { throw JSONError(.expectedObject, in: bytes, at: at) }
      at = JSONScanner.skipSpace(bytes, from: at + 1)
      if at < end, bytes.byte(at: at) == UInt8(ascii: "}") { return try finish() }
      expecting = .expectedNameOrBrace
      state = .between
    case .between:
      guard at < end else { throw JSONError(.endInsideObject, in: bytes, at: at) }
      switch bytes.byte(at: at) {
      case UInt8(ascii: ","): at = JSONScanner.skipSpace(bytes, from: at + 1)
      case UInt8(ascii: "}"): return try finish()
      default: throw JSONError(.expectedCommaOrBrace, in: bytes, at: at)
      }
    }
    let name = try JSONScanner.scanName(bytes, from: at, expecting: expecting)
    guard name.value < end else { throw JSONError(.endInsideObject, in: bytes, at: name.value) }
    at = try JSONScanner.skipValue(bytes, from: name.value, depth: 1)
    return JSONMember(
      name: name.content, nameIsEscaped: name.isEscaped, kind: JSONKind(startingWith: bytes.byte(at: name.value)),
      value: name.value..<at)
  }

  @_lifetime(self: copy self)
  private mutating func finish() throws(JSONError) -> JSONMember? {
    state = .after
    at = JSONScanner.skipSpace(bytes, from: at + 1)
    guard at == end else { throw JSONError(.textAfterValue, in: bytes, at: at) }
    return nil
  }
}
