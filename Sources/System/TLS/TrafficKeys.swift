internal import COpenSSL

/// The keys for one direction of an established connection, and the number of its next record.
struct TrafficKeys: ~Copyable {
  static let nonceSize = 12
  private static let largestKey = 32
  private static let largestSecret = 48
  private static let size = largestKey + nonceSize + largestSecret

  /// The memory is never copied, so `deinit` erases the only instance of the keys.
  let key = UnsafeMutablePointer<UInt8>.allocate(capacity: TrafficKeys.size)
  private var vector: UnsafeMutablePointer<UInt8> { key + TrafficKeys.largestKey }
  private var secret: UnsafeMutablePointer<UInt8> { vector + TrafficKeys.nonceSize }
  private var secretSize = 0
  var sequence: UInt64 = 0

  init() { key.initialize(repeating: 0, count: TrafficKeys.size) }

  deinit {
    OPENSSL_cleanse(key, TrafficKeys.size)
    key.deallocate()
  }

  /// Writes the nonce of the next record (RFC 8446, section 5.3; RFC 7905, section 2; RFC 5288, section 3).
  func writeNonce(to nonce: UnsafeMutablePointer<UInt8>) {
    nonce.update(from: vector, count: TrafficKeys.nonceSize)
    for index in 0..<8 { nonce[TrafficKeys.nonceSize - 1 - index] ^= UInt8(truncatingIfNeeded: sequence >> (8 * index)) }
  }

  // MARK: TLS 1.2

  /// Takes the keys of the client (side 0) or of the server (side 1) from the key block (RFC 5246, section 6.3).
  func copy(side: Int, of block: UnsafePointer<UInt8>, keySize: Int, vectorSize: Int) {
    key.update(from: block + side * keySize, count: keySize)
    vector.update(from: block + 2 * keySize + side * vectorSize, count: vectorSize)
  }

  // MARK: TLS 1.3

  mutating func setSecret(hexadecimal text: UnsafePointer<CChar>) {
    let target = secret
    if OPENSSL_hexstr2buf_ex(target, TrafficKeys.largestSecret, &secretSize, text, 0) != 1 { secretSize = 0 }
  }

  /// Derives the keys from the secret (RFC 8446, section 7.3).
  func derive(for suite: CipherSuite) -> Bool {
    secretSize == suite.secretSize && tidings_tls13_expand(suite.digest, secret, secretSize, "key", key, suite.keySize) == 1
      && tidings_tls13_expand(suite.digest, secret, secretSize, "iv", vector, TrafficKeys.nonceSize) == 1
  }

  /// Changes to the next secret and its keys (RFC 8446, section 7.2).
  mutating func update(for suite: CipherSuite) -> Bool {
    sequence = 0
    // OpenSSL copies the old secret before it writes the new one.
    return tidings_tls13_expand(suite.digest, secret, secretSize, "traffic upd", secret, secretSize) == 1 && derive(for: suite)
  }
}
