/// Encodes public keys and signatures in DER, the format that OpenSSL reads (X.690).
enum PublicKeyInfo {
  static func rsa(modulus: [UInt8], exponent: [UInt8]) -> [UInt8] {
    let algorithm: [UInt8] = [0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01, 0x05, 0x00]
    let key = element(sequence, integer(modulus) + integer(exponent))
    return element(sequence, algorithm + element(bitString, [0] + key))
  }

  static func ellipticCurve(x: [UInt8], y: [UInt8]) -> [UInt8] {
    let algorithm: [UInt8] = [
      0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03,
      0x01, 0x07,
    ]
    return element(sequence, algorithm + element(bitString, [0, 4] + x + y))
  }

  static func ed25519(_ key: [UInt8]) -> [UInt8] {
    element(sequence, [0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70] + element(bitString, [0] + key))
  }

  /// Tokens have both numbers of an ECDSA signature one after the other; OpenSSL uses a sequence.
  static func signature(r: [UInt8], s: [UInt8]) -> [UInt8] { element(sequence, integer(r) + integer(s)) }

  /// The reverse of `signature`. nil if OpenSSL's output is not what is expected.
  static func plainSignature(_ encoded: [UInt8]) -> [UInt8]? {
    // All lengths are below 128, so each has one byte.
    guard encoded.count > 8, encoded[0] == sequence, Int(encoded[1]) == encoded.count - 2 else { return nil }
    var plain: [UInt8] = []
    var position = 2
    for _ in 0..<2 {
      guard position + 2 <= encoded.count, encoded[position] == 0x02 else { return nil }
      let end = position + 2 + Int(encoded[position + 1])
      guard end <= encoded.count else { return nil }
      let number = encoded[(position + 2)..<end].drop { $0 == 0 }
      guard number.count <= 32 else { return nil }
      plain += [UInt8](repeating: 0, count: 32 - number.count) + number
      position = end
    }
    return plain
  }

  private static let sequence: UInt8 = 0x30
  private static let bitString: UInt8 = 0x03

  /// A positive integer begins with a bit that is not set.
  private static func integer(_ bytes: [UInt8]) -> [UInt8] {
    let digits = Array(bytes.drop { $0 == 0 })
    return element(0x02, (digits.first ?? 0x80) >= 0x80 ? [0] + digits : digits)
  }

  private static func element(_ tag: UInt8, _ content: [UInt8]) -> [UInt8] {
    var length: [UInt8] = []
    var rest = content.count
    repeat {
      length.insert(UInt8(truncatingIfNeeded: rest), at: 0)
      rest >>= 8
    } while rest > 0
    return [tag] + (content.count < 0x80 ? length : [0x80 | UInt8(length.count)] + length) + content
  }
}
