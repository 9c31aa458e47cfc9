/// Strict RFC 4648 base64: white space is rejected, and so are encodings whose unused bits are not zero.
public enum Base64 {
  public enum Variant: Sendable {
    /// The alphabet with `+` and `/`. Padding is required.
    case standard
    /// The alphabet with `-` and `_`. Padding may be omitted, but wrong padding is rejected.
    case urlSafe
  }

  /// Returns the length of `count` bytes in the standard encoding.
  @inlinable public static func encodedLength(_ count: Int) -> Int { (count + 2) / 3 * 4 }

  /// Appends `bytes` in the standard encoding, with padding.
  public static func append(encoded bytes: RawSpan, into buffer: inout ByteBuffer) {
    guard !bytes.isEmpty else { return }
    func octet(_ offset: Int) -> UInt32 { UInt32(bytes.byte(at: offset)) }
    buffer.append(count: encodedLength(bytes.byteCount)) { text in
      var at = 0
      var written = 0
      while bytes.byteCount - at >= 3 {
        store(octet(at) << 16 | octet(at + 1) << 8 | octet(at + 2), in: &text, at: written)
        written += 4
        at += 3
      }
      let left = bytes.byteCount - at
      guard left > 0 else { return }
      store(octet(at) << 16 | (left == 2 ? octet(at + 1) << 8 : 0), in: &text, at: written)
      if left == 1 { text.store(padding, at: written + 2) }
      text.store(padding, at: written + 3)
    }
  }

  /// Writes 24 bits as four digits.
  @inline(__always) private static func store(_ group: UInt32, in text: inout MutableRawSpan, at offset: Int) {
    let alphabet = standardAlphabet
    func digit(_ shift: UInt32) -> UInt8 { alphabet.bytes.byte(at: Int(group &>> shift) & 63) }
    text.storeBytes(of: SIMD4(digit(18), digit(12), digit(6), digit(0)), toByteOffset: offset, as: SIMD4<UInt8>.self)
  }

  /// Decodes `text` and appends the result. If `text` is not valid base64, it appends nothing and returns false.
  public static func append(
    decoded text: RawSpan, variant: Variant = .standard, into buffer: inout ByteBuffer
  ) -> Bool {
    var digits = text.byteCount
    while digits > 0, text.byteCount - digits < 2, text.byte(at: digits - 1) == padding { digits -= 1 }
    let isPadded = digits < text.byteCount
    guard digits % 4 != 1 else { return false }
    guard text.byteCount % 4 == 0 || (variant == .urlSafe && !isPadded) else { return false }
    guard digits > 0 else { return text.isEmpty }

    let start = buffer.count
    var isValid = false
    buffer.append(count: digits * 3 / 4) { isValid = decode(text.extracting(0..<digits), variant, into: &$0) }
    if !isValid { buffer.truncate(to: start) }
    return isValid
  }

  private static func decode(_ digits: RawSpan, _ variant: Variant, into bytes: inout MutableRawSpan) -> Bool {
    var written = 0
    var group: UInt32 = 0
    var bits = 0
    for index in 0..<digits.byteCount {
      guard let sextet = value(of: digits.byte(at: index), variant) else { return false }
      group = group << 6 | sextet
      bits += 6
      if bits >= 8 {
        bits -= 8
        bytes.store(UInt8(truncatingIfNeeded: group >> UInt32(bits)), at: written)
        written += 1
      }
    }
    return group & (1 << UInt32(bits) - 1) == 0
  }

  /// The digit for the lowest six bits.
  static func urlSafeDigit(_ number: UInt64) -> UInt8 { urlSafeAlphabet.bytes.byte(at: Int(number & 63)) }

  private static var urlSafeAlphabet: StaticString {
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
  }
  private static var standardAlphabet: StaticString {
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
  }
  private static var padding: UInt8 { UInt8(ascii: "=") }

  @inline(__always) static func value(of character: UInt8, _ variant: Variant) -> UInt32? {
    switch character {
    case UInt8(ascii: "A")...UInt8(ascii: "Z"): return UInt32(character - UInt8(ascii: "A"))
    case UInt8(ascii: "a")...UInt8(ascii: "z"): return UInt32(character - UInt8(ascii: "a")) + 26
    case UInt8(ascii: "0")...UInt8(ascii: "9"): return UInt32(character - UInt8(ascii: "0")) + 52
    case UInt8(ascii: "+"): return variant == .standard ? 62 : nil
    case UInt8(ascii: "/"): return variant == .standard ? 63 : nil
    case UInt8(ascii: "-"): return variant == .urlSafe ? 62 : nil
    case UInt8(ascii: "_"): return variant == .urlSafe ? 63 : nil
    default: return nil
    }
  }
}
