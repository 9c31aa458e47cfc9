public import Core

/// Identifies one of the keys that the members of a cluster share.
public struct SealKeyID: Hashable, Sendable {
  public let value: UInt32
  public init(_ value: UInt32) { self.value = value }
}

/// A 96-bit nonce. It must never be used twice with the same key.
public struct SealNonce: Hashable, Sendable {
  /// A random number. Each process uses a new one for every 2^32 packets.
  public let salt: UInt64
  /// Increases by one per packet.
  public let counter: UInt32

  static let encodedLength = 12
}

/// Why a packet cannot be decrypted.
public enum SealError: Error, Hashable, Sendable {
  /// Too short, too long, or an unknown format: not an encrypted packet of this protocol.
  case malformed
  case unknownKey(SealKeyID)
  /// Encrypted with another key, or changed in transit.
  case forged
}

/// Authenticated encryption of packets. Production uses AES-256-GCM. Without the key, nobody can read, change or create
/// packets.
public protocol PacketCipher {
  /// Appends the encrypted `plain`, then a tag of 16 bytes that also authenticates `header`.
  mutating func seal(
    _ plain: RawSpan, header: RawSpan, key: SealKeyID, nonce: SealNonce, into buffer: inout ByteBuffer)

  /// Appends the decrypted bytes, or throws and appends nothing.
  mutating func open(
    _ sealed: RawSpan, header: RawSpan, key: SealKeyID, nonce: SealNonce, into buffer: inout ByteBuffer
  ) throws(SealError)
}

/// Produces nonces that are never repeated: a random salt and a counter.
public struct NonceSequence: Sendable {
  private let salt: UInt64
  private var used: UInt64

  /// Creates a sequence. `salt` must be 64 new random bits from the operating system, not from a seeded generator.
  public init(salt: UInt64) { self.init(salt: salt, used: 0) }

  init(salt: UInt64, used: UInt64) {
    self.salt = salt
    self.used = used
  }

  /// The next nonce. After all 2^32 are used, it is nil, and a sequence with a new salt is needed.
  public mutating func next() -> SealNonce? {
    guard used <= UInt64(UInt32.max) else { return nil }
    defer { used += 1 }
    return SealNonce(salt: salt, counter: UInt32(used))
  }
}
