import Core
import Testing

@testable import Gossip

/// A stand-in for encryption: the bytes are mixed with the key and the nonce, and the tag is a checksum of everything.
struct FakeSeal: PacketCipher {
  var keys: [SealKeyID: UInt64]

  private func tag(_ plain: RawSpan, _ header: RawSpan, _ key: UInt64, _ nonce: SealNonce) -> (UInt64, UInt64) {
    let first = header.withUnsafeBytes { StableHash.of($0, seed: key ^ nonce.salt) }
    return (first, plain.withUnsafeBytes { StableHash.of($0, seed: first ^ UInt64(nonce.counter)) })
  }

  mutating func seal(_ plain: RawSpan, header: RawSpan, key: SealKeyID, nonce: SealNonce, into buffer: inout ByteBuffer)
  {
    let secret = keys[key]!
    for index in 0..<plain.byteCount { buffer.append(plain.byte(at: index) ^ UInt8(truncatingIfNeeded: secret)) }
    let (first, second) = tag(plain, header, secret, nonce)
    buffer.append(littleEndian: first)
    buffer.append(littleEndian: second)
  }

  mutating func open(
    _ sealed: RawSpan, header: RawSpan, key: SealKeyID, nonce: SealNonce, into buffer: inout ByteBuffer
  ) throws(SealError) {
    let secret = keys[key]!
    let length = sealed.byteCount - 16
    var plain = ByteBuffer()
    for index in 0..<length { plain.append(sealed.byte(at: index) ^ UInt8(truncatingIfNeeded: secret)) }
    let (first, second) = tag(plain.bytes, header, secret, nonce)
    var expected = ByteBuffer()
    expected.append(littleEndian: first)
    expected.append(littleEndian: second)
    for index in 0..<16 where expected.bytes.byte(at: index) != sealed.byte(at: length + index) { throw .forged }
    buffer.append(plain.bytes)
  }
}

@Suite("Encrypted packets")
struct SealTests {
  static let old = SealKeyID(1)
  static let new = SealKeyID(2)

  private func sealed(_ plain: [UInt8], key: SealKeyID, nonces: inout NonceSequence) throws -> [UInt8] {
    var seal = FakeSeal(keys: [Self.old: 11, Self.new: 22])
    var buffer = ByteBuffer()
    let nonce = nonces.next()
    SealedPacket.seal(plain.span.bytes, key: key, nonce: try #require(nonce), with: &seal, into: &buffer)
    return buffer.freeze().array
  }

  private func opened(_ bytes: [UInt8], keys: [SealKeyID]) throws(SealError) -> [UInt8] {
    var seal = FakeSeal(keys: [Self.old: 11, Self.new: 22])
    var buffer = ByteBuffer()
    try SealedPacket.open(bytes.span.bytes, keys: keys, with: &seal, into: &buffer)
    return buffer.freeze().array
  }

  @Test("During a key rotation both keys are accepted; afterwards the old key is rejected by name")
  func rotation() throws {
    var nonces = NonceSequence(salt: 7)
    let a = try sealed([1, 2, 3], key: Self.old, nonces: &nonces)
    let b = try sealed([1, 2, 3], key: Self.new, nonces: &nonces)
    #expect(a.count == 3 + SealedPacket.overhead)
    #expect(try opened(a, keys: [Self.old, Self.new]) == [1, 2, 3])
    #expect(try opened(b, keys: [Self.old, Self.new]) == [1, 2, 3])
    #expect(throws: SealError.unknownKey(Self.old)) { try opened(a, keys: [Self.new]) }
  }

  @Test("Packets that were changed, truncated or not encrypted are rejected")
  func damage() throws {
    var nonces = NonceSequence(salt: 7)
    let bytes = try sealed([1, 2, 3, 4], key: Self.old, nonces: &nonces)
    for index in bytes.indices {
      for bit in 0..<8 {
        var damaged = bytes
        damaged[index] ^= 1 << UInt8(bit)
        #expect(throws: SealError.self) { try opened(damaged, keys: [Self.old]) }
      }
    }
    for length in bytes.indices {
      #expect(throws: SealError.self) { try opened(Array(bytes[..<length]), keys: [Self.old]) }
    }
    #expect(throws: SealError.malformed) { try opened([UInt8](repeating: 1, count: 1401), keys: [Self.old]) }
  }

  @Test("A nonce is never repeated, and a used-up sequence ends")
  func nonces() {
    var sequence = NonceSequence(salt: 3)
    let first = sequence.next()
    let second = sequence.next()
    #expect(first != second && first?.salt == second?.salt)
    var last = NonceSequence(salt: 3, used: UInt64(UInt32.max))
    let highest = last.next()
    let none = last.next()
    #expect(highest?.counter == .max)
    #expect(none == nil)
  }

  @Test("The largest packet stays within the datagram limit after encryption")
  func fits() {
    #expect(GossipLimits.plainPacket + SealedPacket.overhead == GossipLimits.packet)
  }
}
