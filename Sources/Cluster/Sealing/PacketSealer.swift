public import Core
public import Gossip

/// Encrypts gossip packets with AES-256-GCM. It has one cipher context per key of the cluster and creates none per
/// packet. Only one thread may use it.
public final class PacketSealer: PacketCipher {
  private let keys: [(id: SealKeyID, cipher: AESGCM)]

  /// The identifiers of all keys for receiving, in the order of the secret file.
  public let keyIDs: [SealKeyID]
  /// The identifier of the key for sending.
  public let sendingKeyID: SealKeyID

  public init(_ secret: ClusterSecret) {
    keys = secret.keys.map { ($0.id, AESGCM(key: $0.gossipKey)) }
    keyIDs = secret.keyIDs
    sendingKeyID = secret.sendingKey.id
  }

  public func seal(
    _ plain: RawSpan, header: RawSpan, key: SealKeyID, nonce: SealNonce, into buffer: inout ByteBuffer
  ) {
    guard let cipher = cipher(key) else { preconditionFailure("the cluster secret does not have this key") }
    let target = buffer.reserve(plain.byteCount + AESGCM.tagLength)
    plain.withUnsafeBytes { plain in
      header.withUnsafeBytes { cipher.seal(plain, header: $0, nonce: AESGCM.Nonce(nonce), to: target) }
    }
    buffer.advance(plain.byteCount + AESGCM.tagLength)
  }

  public func open(
    _ sealed: RawSpan, header: RawSpan, key: SealKeyID, nonce: SealNonce, into buffer: inout ByteBuffer
  ) throws(SealError) {
    guard sealed.byteCount >= AESGCM.tagLength else { throw .malformed }
    guard let cipher = cipher(key) else { throw .unknownKey(key) }
    let length = sealed.byteCount - AESGCM.tagLength
    let target = buffer.reserve(length)
    let isGenuine = sealed.withUnsafeBytes { sealed in
      header.withUnsafeBytes { cipher.open(sealed, header: $0, nonce: AESGCM.Nonce(nonce), to: target) }
    }
    guard isGenuine else { throw .forged }
    buffer.advance(length)
  }

  private func cipher(_ id: SealKeyID) -> AESGCM? {
    // There are at most eight keys, and the first one almost always matches.
    for key in keys where key.id == id { return key.cipher }
    return nil
  }
}

extension AESGCM.Nonce {
  init(_ nonce: SealNonce) { self.init(nonce.salt, nonce.counter) }
}
