public import Core

/// A pattern for the names of channels: `*` matches any bytes, `?` one byte, and `[a-z]` or `[^a-z]` one byte of a set.
/// `\` escapes the next byte.
///
/// The stars divide it into segments of fixed lengths. The first and the last segment have only one possible place. For
/// each of the others the leftmost place is the best, so a match never goes back to an earlier segment.
public struct Glob: Sendable {
  public static let maximumLength = 1024

  public let text: Bytes
  /// The worst-case number of steps to match a name that is no longer than a topic.
  public let cost: Int
  /// Each matches one byte: the byte with this value, any byte, or one in the set with the index `token - firstSet`.
  private let tokens: [UInt16]
  private let sets: [SIMD4<UInt64>]
  /// For each run of stars, the number of tokens before it.
  private let stars: [Int]

  private static let anyByte: UInt16 = 256
  private static let firstSet: UInt16 = 257

  /// Returns nil if the text is too long. Any other text is a pattern.
  public init?(_ text: Bytes) {
    guard text.count <= Self.maximumLength else { return nil }
    var tokens = [UInt16]()
    var sets = [SIMD4<UInt64>]()
    var stars = [Int]()
    var rest = text.array[...]
    while let byte = rest.popFirst() {
      switch byte {
      case UInt8(ascii: "*"): if stars.last != tokens.count { stars.append(tokens.count) }
      case UInt8(ascii: "?"): tokens.append(Self.anyByte)
      case UInt8(ascii: "\\"): tokens.append(UInt16(rest.popFirst() ?? byte))
      case UInt8(ascii: "["):
        tokens.append(Self.firstSet + UInt16(sets.count))
        sets.append(Self.removeSet(from: &rest))
      default: tokens.append(UInt16(byte))
      }
    }
    self.text = text.compacted
    self.tokens = tokens
    self.sets = sets
    self.stars = stars
    cost = 1 + tokens.count + Topic.maximumLength * (zip(stars, stars.dropFirst()).map { $1 - $0 }.max() ?? 0)
  }

  /// A set without `]` ends with the pattern, and a range can be written in both directions.
  private static func removeSet(from rest: inout ArraySlice<UInt8>) -> SIMD4<UInt64> {
    var set = SIMD4<UInt64>()
    let isInverted = rest.first == UInt8(ascii: "^")
    if isInverted { rest.removeFirst() }
    while var first = rest.popFirst(), first != UInt8(ascii: "]") {
      var last = first
      if first == UInt8(ascii: "\\"), let escaped = rest.popFirst() {
        first = escaped
        last = escaped
      } else if rest.count >= 2, rest.first == UInt8(ascii: "-") {
        rest.removeFirst()
        last = rest.removeFirst()
      }
      for byte in min(first, last)...max(first, last) { set[Int(byte >> 6)] |= 1 << UInt64(byte & 63) }
    }
    return isInverted ? ~set : set
  }

  /// The bytes with which every matching name begins.
  public var literalPrefix: Bytes {
    Bytes(tokens[..<(stars.first ?? tokens.count)].prefix { $0 < Self.anyByte }.map { UInt8($0) })
  }

  /// The approximate memory that the pattern uses.
  public var heldBytes: Int { 256 + text.count + 2 * tokens.capacity + 32 * sets.capacity + 8 * stars.capacity }

  /// Whether only `literalPrefix` matches.
  public var isLiteral: Bool { stars.isEmpty && tokens.allSatisfy { $0 < Self.anyByte } }

  /// Adds the work that it has done to `steps`.
  public func matches(_ name: RawSpan, steps: inout Int) -> Bool {
    func isAt(_ start: Int, _ segment: Range<Int>) -> Bool {
      for index in segment {
        steps += 1
        let token = tokens[index]
        let byte = name.byte(at: start + index - segment.lowerBound)
        if token == UInt16(byte) || token == Self.anyByte { continue }
        guard token >= Self.firstSet, sets[Int(token - Self.firstSet)][Int(byte >> 6)] >> UInt64(byte & 63) & 1 == 1
        else { return false }
      }
      return true
    }
    steps += 1
    guard let first = stars.first, let last = stars.last else {
      return name.byteCount == tokens.count && isAt(0, tokens.indices)
    }
    let end = name.byteCount - (tokens.count - last)
    guard name.byteCount >= tokens.count, isAt(0, 0..<first), isAt(end, last..<tokens.count) else { return false }
    var position = first
    for star in 1..<stars.count {
      let segment = stars[star - 1]..<stars[star]
      while position + segment.count <= end, !isAt(position, segment) { position += 1 }
      position += segment.count
      if position > end { return false }
    }
    return true
  }
}
