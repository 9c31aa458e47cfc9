internal import COpenSSL

/// Builds OpenSSL's public keys from the numbers in a JSON Web Key. Each function returns nil for numbers that are not
/// a key. The caller owns the result.
enum PublicKeys {
  static func rsa(modulus: [UInt8], exponent: [UInt8]) -> OpaquePointer? {
    let n = BN_bin2bn(modulus, Int32(clamping: modulus.count), nil)
    defer { BN_free(n) }
    let e = BN_bin2bn(exponent, Int32(clamping: exponent.count), nil)
    defer { BN_free(e) }
    return n == nil || e == nil ? nil : tidings_new_rsa_public_key(n, e)
  }

  static func p256(x: [UInt8], y: [UInt8]) -> OpaquePointer? {
    // The first byte says that both coordinates follow (SEC 1, section 2.3.3).
    let point: [UInt8] = [4] + x + y
    return tidings_new_p256_public_key(point, point.count)
  }

  static func ed25519(_ key: [UInt8]) -> OpaquePointer? {
    EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, nil, key, key.count)
  }
}

/// Converts the signatures of ES256. A token has the two numbers one after the other (RFC 7518), and OpenSSL uses DER.
enum ECDSASignature {
  private static let numberBytes = 32

  /// Returns nil if the token's signature has the wrong length.
  static func der(fromToken signature: [UInt8]) -> [UInt8]? {
    guard signature.count == 2 * numberBytes, let numbers = ECDSA_SIG_new() else { return nil }
    defer { ECDSA_SIG_free(numbers) }
    let r = BN_bin2bn(Array(signature[..<numberBytes]), Int32(numberBytes), nil)
    let s = BN_bin2bn(Array(signature[numberBytes...]), Int32(numberBytes), nil)
    precondition(ECDSA_SIG_set0(numbers, r, s) == 1, "OpenSSL has no memory for a signature")
    var encoded: UnsafeMutablePointer<UInt8>?
    let count = i2d_ECDSA_SIG(numbers, &encoded)
    defer { CRYPTO_free(encoded, nil, 0) }
    return count > 0 ? Array(UnsafeBufferPointer(start: encoded, count: Int(count))) : nil
  }

  static func forToken(der: [UInt8]) -> [UInt8]? {
    let numbers = der.withUnsafeBufferPointer { bytes in
      var start = bytes.baseAddress
      return d2i_ECDSA_SIG(nil, &start, bytes.count)
    }
    guard let numbers else { return nil }
    defer { ECDSA_SIG_free(numbers) }
    var signature: [UInt8] = []
    for number in [ECDSA_SIG_get0_r(numbers), ECDSA_SIG_get0_s(numbers)] {
      var padded = [UInt8](repeating: 0, count: numberBytes)
      guard BN_bn2binpad(number, &padded, Int32(numberBytes)) == numberBytes else { return nil }
      signature += padded
    }
    return signature
  }
}
