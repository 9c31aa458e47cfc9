public enum JSONKind: Hashable, Sendable {
  case object, array, string, number, boolean, null

  /// Returns the kind of a valid value from its first byte.
  init(startingWith byte: UInt8) {
    switch byte {
    case UInt8(ascii: "{"): self = .object
    case UInt8(ascii: "["): self = .array
    case UInt8(ascii: "\""): self = .string
    case UInt8(ascii: "t"), UInt8(ascii: "f"): self = .boolean
    case UInt8(ascii: "n"): self = .null
    default: self = .number
    }
  }
}

/// A value in the input: its kind and its range, including quotes and brackets.
public struct JSONElement: Hashable, Sendable {
  public let kind: JSONKind
  public let range: Range<Int>
}

/// A member of an object in the input.
public struct JSONMember: Hashable, Sendable {
  /// Gets a member while its object is validated, and whether the value is a string with escapes.
  public typealias Visitor = (JSONMember, _ isEscaped: Bool) -> Void

  /// The range of the name without its quotes. Escapes are not decoded.
  public let name: Range<Int>
  public let nameIsEscaped: Bool
  public let kind: JSONKind
  /// The range of the value, including quotes and brackets.
  public let value: Range<Int>
}
