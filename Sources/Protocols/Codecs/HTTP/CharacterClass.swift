/// A set of ASCII characters, with one bit for each character.
struct CharacterClass: Equatable {
  /// Bits for characters 0 to 63.
  let low: UInt64
  /// Bits for characters 64 to 127.
  let high: UInt64

  @inline(__always) func contains(_ byte: UInt8) -> Bool {
    let word = byte < 64 ? low : high
    return byte < 128 && (word &>> UInt64(byte)) & 1 != 0
  }

  /// The sets are written as numbers, because Swift would check a set that is computed at startup on every use. A test
  /// derives the numbers again.
  static let token = CharacterClass(low: 0x03ff_6cfa_0000_0000, high: 0x57ff_ffff_c7ff_fffe)
  /// Visible ASCII without `# " < > \ ?`. This is wider than RFC 3986: `{`, `|` and `^` are allowed, because people use
  /// them in topics.
  static let path = CharacterClass(low: 0x2fff_fff2_0000_0000, high: 0x7fff_ffff_efff_ffff)
  /// Visible ASCII without `# " < >`: the characters that browsers do not escape in a query.
  static let query = CharacterClass(low: 0xafff_fff2_0000_0000, high: 0x7fff_ffff_ffff_ffff)
  /// The characters of a host name or an IPv4 address. Without a comma, so that a list of two hosts is not accepted as
  /// one.
  static let hostName = CharacterClass(low: 0x2bff_6ff2_0000_0000, high: 0x47ff_fffe_87ff_fffe)
  /// The characters between the brackets of an IPv6 address.
  static let addressLiteral = CharacterClass(low: 0x07ff_4000_0000_0000, high: 0x0000_007e_0000_007e)
  static let unreserved = CharacterClass(low: 0x03ff_6000_0000_0000, high: 0x47ff_fffe_87ff_fffe)
  /// The characters that a path can contain without escapes, including the slash.
  static let unescapedPath = CharacterClass(low: 0x2fff_ffd2_0000_0000, high: 0x47ff_fffe_87ff_ffff)
}

extension UInt8 {
  static let tab = UInt8(ascii: "\t")
  static let lineFeed = UInt8(ascii: "\n")
  static let carriageReturn = UInt8(ascii: "\r")
  static let space = UInt8(ascii: " ")

  @inline(__always) var isDigit: Bool { self &- UInt8(ascii: "0") < 10 }
  @inline(__always) var isBlank: Bool { self == .space || self == .tab }

  /// The value of a hexadecimal digit, or nil for other bytes.
  @inline(__always) var hexadecimalValue: UInt8? {
    if isDigit { return self &- UInt8(ascii: "0") }
    let letter = (self | 0x20) &- UInt8(ascii: "a")
    return letter < 6 ? letter + 10 : nil
  }
}
