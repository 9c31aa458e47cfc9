import COpenSSL
import Core

/// An X25519 key pair (RFC 7748) for one handshake. OpenSSL wipes the private key when this value is destroyed. So a
/// later leak of the cluster secret does not reveal the recorded traffic of a link.
struct EphemeralKey: ~Copyable {
  static let length = 32

  private let pair: OpaquePointer

  /// Creates a key pair. `secret` must be 32 new random bytes from the operating system.
  init(_ secret: RawSpan) {
    precondition(secret.byteCount == EphemeralKey.length, "a private key has 32 bytes")
    let made = secret.withUnsafeBytes {
      EVP_PKEY_new_raw_private_key(
        EVP_PKEY_X25519, nil, $0.baseAddress!.assumingMemoryBound(to: UInt8.self), $0.count)
    }
    guard let made else { preconditionFailure("OpenSSL does not support X25519") }
    pair = made
  }

  deinit { EVP_PKEY_free(pair) }

  /// Appends the 32-byte public key for the other side.
  func appendPublicKey(to buffer: inout ByteBuffer) {
    var count = EphemeralKey.length
    let target = buffer.reserve(count).assumingMemoryBound(to: UInt8.self)
    precondition(EVP_PKEY_get_raw_public_key(pair, target, &count) == 1 && count == EphemeralKey.length)
    buffer.advance(count)
  }

  /// Computes the shared secret. Returns nil for a public key of low order, which would make the secret predictable
  /// (RFC 7748, section 6.1).
  func sharedSecret(with publicKey: RawSpan) -> SealKey? {
    precondition(publicKey.byteCount == EphemeralKey.length, "a public key has 32 bytes")
    let theirs = publicKey.withUnsafeBytes {
      EVP_PKEY_new_raw_public_key(
        EVP_PKEY_X25519, nil, $0.baseAddress!.assumingMemoryBound(to: UInt8.self), $0.count)
    }
    let context = EVP_PKEY_CTX_new(pair, nil)
    defer {
      EVP_PKEY_CTX_free(context)
      EVP_PKEY_free(theirs)
    }
    var worked = false
    let secret = SealKey { target in
      var count = EphemeralKey.length
      worked =
        EVP_PKEY_derive_init(context) == 1 && EVP_PKEY_derive_set_peer(context, theirs) == 1
        && EVP_PKEY_derive(context, target, &count) == 1 && count == EphemeralKey.length
    }
    if !worked { ERR_clear_error() }
    return worked ? secret : nil
  }
}
