public import Core

/// The format of an encrypted packet: u8 format, u32 key, 12 bytes of nonce, then the ciphertext and its tag. The first
/// 17 bytes are authenticated but not encrypted.
///
/// Without a key, nobody can read members' names and addresses, or create or change a packet. Not protected: the length
/// and time of packets are visible, each holder of the key can send claims about any member, and a recorded packet can
/// be sent again.
///
/// There is no replay window, because a repeated packet does no harm: its claims are outdated, an ack is for a finished
/// probe, and a ping costs one ack. At worst, a replay adds a member again that all others have removed, until it fails
/// its first probes.
public enum SealedPacket {
  static let format: UInt8 = 1
  static let headerLength = 5 + SealNonce.encodedLength
  static let tagLength = 16
  public static let overhead = headerLength + tagLength

  /// Encrypts `plain` with the key that is used for sending.
  public static func seal(
    _ plain: RawSpan, key: SealKeyID, nonce: SealNonce, with seal: inout some PacketCipher,
    into buffer: inout ByteBuffer
  ) {
    var header = ByteBuffer(capacity: headerLength)
    header.append(format)
    header.append(littleEndian: key.value)
    header.append(littleEndian: nonce.salt)
    header.append(littleEndian: nonce.counter)
    buffer.append(header.bytes)
    seal.seal(plain, header: header.bytes, key: key, nonce: nonce, into: &buffer)
  }

  /// Decrypts a packet that was encrypted with any of `keys`. During a key rotation these are the old and the new key.
  public static func open(
    _ sealed: RawSpan, keys: [SealKeyID], limit: Int = GossipLimits.packet, with seal: inout some PacketCipher,
    into buffer: inout ByteBuffer
  ) throws(SealError) {
    guard sealed.byteCount >= overhead, sealed.byteCount <= limit, sealed.byte(at: 0) == format else {
      throw .malformed
    }
    let key = SealKeyID(sealed.littleEndian(UInt32.self, at: 1))
    guard keys.contains(key) else { throw .unknownKey(key) }
    let nonce = SealNonce(
      salt: sealed.word(at: 5),
      counter: sealed.littleEndian(UInt32.self, at: 13))
    try seal.open(
      sealed.extracting(headerLength..<sealed.byteCount), header: sealed.extracting(0..<headerLength), key: key,
      nonce: nonce, into: &buffer)
  }
}
