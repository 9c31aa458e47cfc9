import Core
import Gossip
import Testing

@testable import Sealing

@Suite("Encrypted gossip packets")
struct PacketSealerTests {
  private func sealed(_ plain: [UInt8], _ secret: ClusterSecret) -> [UInt8] {
    var sealer = PacketSealer(secret)
    var nonces = NonceSequence(salt: 77)
    var buffer = ByteBuffer()
    SealedPacket.seal(
      plain.span.bytes, key: sealer.sendingKeyID, nonce: nonces.next()!, with: &sealer, into: &buffer)
    return array(buffer.bytes)
  }

  private func opened(_ bytes: [UInt8], _ sealer: PacketSealer) throws(SealError) -> [UInt8] {
    var sealer = sealer
    var buffer = ByteBuffer()
    buffer.append("kept")
    do throws(SealError) {
      try SealedPacket.open(bytes.span.bytes, keys: sealer.keyIDs, with: &sealer, into: &buffer)
    } catch {
      #expect(buffer.count == 4, "nothing may be appended")
      throw error
    }
    return Array(array(buffer.bytes).dropFirst(4))
  }

  @Test("At every step of a change of the secret, all nodes can decrypt each other's packets")
  func rotation() throws {
    let steps = [
      try secret(oldSecret), try secret(oldSecret, newSecret), try secret(newSecret, oldSecret), try secret(newSecret),
    ]
    for step in 0..<steps.count - 1 {
      for (from, to) in [(step, step), (step, step + 1), (step + 1, step)] {
        let packet = sealed([1, 2, 3], steps[from])
        #expect(packet.count == 3 + SealedPacket.overhead)
        #expect(try opened(packet, PacketSealer(steps[to])) == [1, 2, 3])
      }
    }
    #expect(throws: SealError.unknownKey(steps[0].sendingKey.id)) {
      try opened(sealed([1], steps[0]), PacketSealer(steps[3]))
    }
  }

  @Test("A packet that was changed or truncated is rejected and does not affect the next one")
  func damage() throws {
    let secret = try secret(oldSecret)
    let sealer = PacketSealer(secret)
    let bytes = sealed(Array("who is there".utf8), secret)
    for index in bytes.indices {
      for bit in 0..<8 {
        var damaged = bytes
        damaged[index] ^= 1 << UInt8(bit)
        #expect(throws: SealError.self) { try opened(damaged, sealer) }
      }
      #expect(throws: SealError.self) { try opened(Array(bytes[..<index]), sealer) }
    }
    #expect(throws: SealError.forged) { try opened(bytes + [0], sealer) }
    #expect(try opened(bytes, sealer) == Array("who is there".utf8))
  }

  @Test("Packets of every length can be encrypted and decrypted with one sealer")
  func lengths() throws {
    let secret = try secret(oldSecret)
    var sealer = PacketSealer(secret)
    var random = SeededGenerator(seed: 5)
    var nonces = NonceSequence(salt: 1)
    var packet = ByteBuffer()
    var plain = ByteBuffer()
    for length in 0...GossipLimits.plainPacket {
      let bytes = randomBytes(length, &random)
      packet.removeAll()
      plain.removeAll()
      SealedPacket.seal(
        bytes.span.bytes, key: sealer.sendingKeyID, nonce: nonces.next()!, with: &sealer, into: &packet)
      try SealedPacket.open(packet.bytes, keys: sealer.keyIDs, with: &sealer, into: &plain)
      #expect(array(plain.bytes) == bytes)
    }
  }

  @Test("A packet that is too short for a tag is malformed")
  func tooShort() throws {
    let sealer = PacketSealer(try secret(oldSecret))
    var nonces = NonceSequence(salt: 2)
    let nonce = nonces.next()!
    #expect(throws: SealError.malformed) {
      var buffer = ByteBuffer()
      try sealer.open(
        [UInt8](repeating: 0, count: 15).span.bytes, header: RawSpan(), key: sealer.sendingKeyID,
        nonce: nonce, into: &buffer)
    }
  }

  @Test("Random bytes are never decrypted")
  func anyBytes() throws {
    let seed: UInt64 = 20_260_702
    print("seed \(seed)")
    var random = SeededGenerator(seed: seed)
    let sealer = PacketSealer(try secret(oldSecret))
    let front = sealed([], try secret(oldSecret)).prefix(5)
    for _ in 0..<2000 {
      // Half of them start with the right format and key identifier.
      let bytes = (random.below(2) == 0 ? Array(front) : []) + randomBytes(random.below(100), &random)
      #expect(throws: SealError.self) { try opened(bytes, sealer) }
    }
  }
}
