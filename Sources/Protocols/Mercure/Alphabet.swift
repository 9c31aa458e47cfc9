/// The set of bytes that a pattern's variable can match. Each bit is a class of bytes, and each byte is in one class.
struct Alphabet: OptionSet {
  let rawValue: UInt8

  /// Letters, digits and `-_~%,`.
  static var word: Self { Self(rawValue: 1) }
  static var dot: Self { Self(rawValue: 2) }
  static var slash: Self { Self(rawValue: 4) }
  static var equals: Self { Self(rawValue: 8) }
  static var ampersand: Self { Self(rawValue: 16) }
  static var semicolon: Self { Self(rawValue: 32) }
  static var otherReserved: Self { Self(rawValue: 64) }
  /// What a URI contains only percent-encoded, such as spaces and all that is not ASCII.
  static var illegal: Self { Self(rawValue: 128) }

  /// What RFC 6570 leaves of a value or a list: unreserved characters, escapes and commas.
  static var value: Self { word.union(.dot) }
  static var anything: Self { Self(rawValue: .max) }
  static var uri: Self { anything.subtracting(.illegal) }
  static var segment: Self { anything.subtracting(.slash) }
}

extension Alphabet {
  init(kindOf byte: UInt8) {
    switch Unicode.Scalar(byte) {
    case _ where byte.isLetterOrDigit: self = .word
    case "-", "_", "~", "%", ",": self = .word
    case ".": self = .dot
    case "/": self = .slash
    case "=": self = .equals
    case "&": self = .ampersand
    case ";": self = .semicolon
    case ":", "?", "#", "[", "]", "@", "!", "$", "'", "(", ")", "*", "+": self = .otherReserved
    default: self = .illegal
    }
  }

  func has(_ byte: UInt8) -> Bool { contains(Alphabet(kindOf: byte)) }
}
