import COpenSSL
import Core

/// OpenSSL's HKDF (RFC 5869) with SHA-256: derives keys from a secret.
enum HKDF {
  /// Converts the secret `input`, which need not be uniformly random, into a key for `expand`.
  static func extract(salt: RawSpan, input: RawSpan) -> SealKey { derive(EVP_KDF_HKDF_MODE_EXTRACT_ONLY, input, salt) }

  /// Derives another key from `key`. Each `info` results in a different key.
  static func expand(_ key: SealKey, info: RawSpan) -> SealKey {
    derive(EVP_KDF_HKDF_MODE_EXPAND_ONLY, key.bytes, info)
  }

  static func deriveKey(_ key: SealKey, _ label: StaticString, context: RawSpan) -> SealKey {
    var info = ByteBuffer(capacity: label.utf8CodeUnitCount + context.byteCount)
    info.append(label)
    info.append(context)
    return expand(key, info: info.bytes)
  }

  static func deriveKey(_ key: SealKey, _ label: StaticString) -> SealKey {
    HKDF.deriveKey(key, label, context: RawSpan())
  }

  private static func derive(_ mode: Int32, _ key: RawSpan, _ context: RawSpan) -> SealKey {
    SealKey { result in
      let status = key.withUnsafeBytes { key in
        context.withUnsafeBytes {
          tidings_hkdf(mode, key.baseAddress, key.count, $0.baseAddress, $0.count, result, SealKey.length)
        }
      }
      precondition(status == 1, "OpenSSL does not support HKDF with SHA-256")
    }
  }
}
