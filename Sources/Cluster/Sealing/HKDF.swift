import COpenSSL
import Core

/// HMAC with SHA-256 (RFC 2104).
enum HMACSHA256 {
  static let length = 32

  /// Computes the authentication code of `message`. It has the type of a key, because some codes are used as keys.
  static func authenticationCode(for message: RawSpan, key: RawSpan) -> SealKey {
    SealKey { result in
      message.withUnsafeBytes { text in
        key.withUnsafeBytes { secret in
          var count: UInt32 = 0
          // An empty key or message may have a null address, which OpenSSL does not accept as empty. Any address works.
          let anyAddress = UnsafeRawPointer(result)
          let code = HMAC(
            EVP_sha256(), secret.baseAddress ?? anyAddress, Int32(secret.count),
            (text.baseAddress ?? anyAddress).assumingMemoryBound(to: UInt8.self), text.count, result, &count)
          precondition(code != nil && count == UInt32(length), "OpenSSL failed to compute an HMAC")
        }
      }
    }
  }
}

/// HKDF (RFC 5869) with SHA-256: derives keys from a secret.
enum HKDF {
  /// The maximum output is 255 blocks (RFC 5869, section 2.3).
  static let maximumLength = 255 * HMACSHA256.length

  /// Converts the secret `input`, which need not be uniformly random, into a key for `expand`.
  static func extract(salt: RawSpan, input: RawSpan) -> SealKey {
    HMACSHA256.authenticationCode(for: input, key: salt)
  }

  /// Derives `count` bytes from `key` and appends them to `buffer`. Each `info` results in different bytes.
  static func expand(_ key: SealKey, info: RawSpan, count: Int, into buffer: inout ByteBuffer) {
    precondition(count >= 0 && count <= maximumLength, "HKDF cannot derive that many bytes")
    var remaining = count
    var message = ByteBuffer(capacity: HMACSHA256.length + info.byteCount + 1)
    var blockNumber: UInt8 = 1
    while remaining > 0 {
      message.append(info)
      message.append(blockNumber)
      let block = HMACSHA256.authenticationCode(for: message.bytes, key: key.bytes)
      let length = min(remaining, HMACSHA256.length)
      buffer.append(block.bytes.extracting(0..<length))
      message.removeAll()
      message.append(block.bytes)
      remaining -= length
      blockNumber &+= 1
    }
  }

  /// Derives another key from `key`. Each label and context results in a different key.
  static func deriveKey(_ key: SealKey, _ label: StaticString, context: RawSpan) -> SealKey {
    var info = ByteBuffer(capacity: label.utf8CodeUnitCount + context.byteCount)
    info.append(label)
    info.append(context)
    var derived = ByteBuffer(capacity: SealKey.length)
    expand(key, info: info.bytes, count: SealKey.length, into: &derived)
    return SealKey(derived.bytes)
  }

  static func deriveKey(_ key: SealKey, _ label: StaticString) -> SealKey {
    HKDF.deriveKey(key, label, context: RawSpan())
  }
}
