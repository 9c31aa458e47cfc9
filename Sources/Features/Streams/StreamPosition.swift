public import Core

/// A position in a durable stream: after the message with this offset.
///
/// The messages that a fork has inherited keep the positions that they have in its source. Its own messages have a
/// higher part. The texts of positions are in the same order as the positions, as the protocol requires.
public struct StreamPosition: Hashable, Comparable, Sendable, CustomStringConvertible {
  /// The position before the first message.
  public static let start = StreamPosition(part: 0, offset: .zero)

  public var part: Int
  public var offset: Offset

  public init(part: Int, offset: Offset) {
    self.part = part
    self.offset = offset
  }

  private static let digits = 16

  /// Parses a position that a client has received earlier.
  public init?(_ text: String) {
    let units = Array(text.utf8)
    guard units.count == 2 * StreamPosition.digits + 1, units[StreamPosition.digits] == UInt8(ascii: "_") else {
      return nil
    }
    func number(_ range: Range<Int>) -> UInt64? {
      units[range].reduce(UInt64?(0)) { value, unit in
        unit.isDigit ? value.map { $0 * 10 + UInt64(unit - UInt8(ascii: "0")) } : nil
      }
    }
    guard let part = number(0..<StreamPosition.digits), let offset = number(StreamPosition.digits + 1..<units.count)
    else { return nil }
    self.init(part: Int(part), offset: Offset(offset))
  }

  public static func < (a: StreamPosition, b: StreamPosition) -> Bool { (a.part, a.offset) < (b.part, b.offset) }

  public var description: String {
    func padded(_ value: UInt64) -> String {
      let text = String(value)
      return String(repeating: "0", count: max(0, StreamPosition.digits - text.count)) + text
    }
    return "\(padded(UInt64(part)))_\(padded(offset.value))"
  }
}
