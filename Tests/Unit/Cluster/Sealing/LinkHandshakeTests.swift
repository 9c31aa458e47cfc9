import Core
import Gossip
import Testing

@testable import Sealing

@Suite("The handshake between two nodes")
struct LinkHandshakeTests {
  /// The three messages of a successful handshake.
  private func messages(_ secret: ClusterSecret) -> (hello: [UInt8], answer: [UInt8], confirm: [UInt8]) {
    let (initiator, hello) = HandshakePeer.initiator(secret)
    let responder = HandshakePeer.responder(secret)
    let answer = responder.receive(hello)
    return (hello, answer, initiator.receive(answer))
  }

  private func expectLink(_ one: HandshakePeer, _ other: HandshakePeer, version: UInt8 = 1) throws {
    let a = try #require(one.established)
    let b = try #require(other.established)
    #expect(one.failure == nil && other.failure == nil)
    #expect(a.version == version && b.version == version)
    #expect(a.keys.sending == b.keys.receiving && a.keys.receiving == b.keys.sending)
    #expect(a.keys.sending != a.keys.receiving)
  }

  @Test("Two members agree on keys, and bytes after the handshake are left for the link")
  func agreement() throws {
    let secret = try secret(oldSecret)
    let (initiator, hello) = HandshakePeer.initiator(secret)
    let responder = HandshakePeer.responder(secret)
    #expect(hello.count == LinkHandshakeMessage.Hello.length && hello.prefix(4) == Array("TDGL".utf8)[...])
    let answer = responder.receive(hello)
    #expect(responder.established == nil, "a hello proves nothing, because it may be a replay")
    let confirm = initiator.receive(answer + [7, 7])
    #expect(initiator.unread == [7, 7])
    #expect(responder.receive(confirm + [9]) == [])
    #expect(responder.unread == [9])
    try expectLink(initiator, responder)
  }

  @Test("The result is the same if the bytes arrive one at a time")
  func byteByByte() throws {
    let secret = try secret(oldSecret)
    let whole = messages(secret)
    let (initiator, hello) = HandshakePeer.initiator(secret)
    let responder = HandshakePeer.responder(secret)
    var (answer, confirm): ([UInt8], [UInt8]) = ([], [])
    for byte in hello { answer += responder.receive([byte]) }
    for byte in answer { confirm += initiator.receive([byte]) }
    for byte in confirm { #expect(responder.receive([byte]) == []) }
    #expect(answer == whole.answer && confirm == whole.confirm)
    try expectLink(initiator, responder)
  }

  @Test("The same secret with other private keys gives other keys")
  func newKeysPerHandshake() throws {
    let secret = try secret(oldSecret)
    var keys: [SealKey] = []
    for (one, other) in [(1, 2), (1, 3), (4, 2)] as [(UInt8, UInt8)] {
      let (initiator, hello) = HandshakePeer.initiator(secret, seed: one)
      let responder = HandshakePeer.responder(secret, seed: other)
      _ = responder.receive(initiator.receive(responder.receive(hello)))
      try expectLink(initiator, responder)
      keys += [try #require(initiator.established).keys.sending, try #require(initiator.established).keys.receiving]
    }
    for index in keys.indices { for other in 0..<index { #expect(keys[index] != keys[other]) } }
  }

  @Test("Nodes can connect at every step of a change of the secret, in both directions")
  func rotation() throws {
    let steps = [try secret(oldSecret), try secret(oldSecret, newSecret), try secret(newSecret, oldSecret), try secret(newSecret)]
    for step in 0..<steps.count - 1 {
      for (from, to) in [(step, step + 1), (step + 1, step)] {
        let (initiator, hello) = HandshakePeer.initiator(steps[from])
        let responder = HandshakePeer.responder(steps[to])
        _ = responder.receive(initiator.receive(responder.receive(hello)))
        try expectLink(initiator, responder)
      }
    }
  }

  @Test("A node with another secret is rejected, and both sides report the missing key")
  func otherSecret() throws {
    let stranger = try secret(newSecret)
    let (initiator, hello) = HandshakePeer.initiator(stranger)
    let responder = HandshakePeer.responder(try secret(oldSecret))
    let answer = responder.receive(hello)
    #expect(responder.failure == .unknownKey(stranger.sendingKey.id))
    #expect(initiator.receive(answer) == [])
    #expect(initiator.failure == .unknownKey(stranger.sendingKey.id))
    #expect(LinkHandshakeError.unknownKey(stranger.sendingKey.id).description.contains(stranger.sendingKey.id.hexadecimal))
  }

  @Test("Knowing the identifier of a key without the key is useless, on both sides")
  func keyIDWithoutKey() throws {
    let real = try secret(oldSecret)
    // Uses the known key identifier in a hello that was made with another secret.
    var hello = HandshakePeer.initiator(try secret(newSecret)).hello
    hello.replaceSubrange(6..<10, with: HandshakePeer.initiator(real).hello[6..<10])
    let responder = HandshakePeer.responder(real)
    let answer = responder.receive(hello)
    #expect(responder.failure == .invalidMAC)
    let initiator = HandshakePeer.initiator(real).side
    _ = initiator.receive(answer)
    #expect(initiator.failure == .invalidMAC)
    // Answers without the secret, with its own key pair.
    var key = ByteBuffer()
    EphemeralKey([UInt8](repeating: 5, count: 32).span.bytes).appendPublicKey(to: &key)
    let dialled = HandshakePeer.initiator(real).side
    #expect(dialled.receive(Array("TDGL".utf8) + [0xa0, 1] + array(key.bytes) + [UInt8](repeating: 0, count: 32)) == [])
    #expect(dialled.failure == .invalidMAC)
  }

  @Test("A message that is sent back to its sender is rejected")
  func reflection() throws {
    let secret = try secret(oldSecret)
    let (initiator, hello) = HandshakePeer.initiator(secret)
    #expect(initiator.receive(hello) == [])
    #expect(initiator.failure == .malformed && initiator.established == nil)
    let responder = HandshakePeer.responder(secret)
    let answer = responder.receive(hello)
    #expect(responder.receive(Array(answer.suffix(32))) == [])
    #expect(responder.failure == .invalidMAC && responder.established == nil)
    let again = HandshakePeer.responder(secret)
    _ = again.receive(hello)
    #expect(again.receive(Array(hello.suffix(32))) == [])
    #expect(again.failure == .invalidMAC)
  }

  @Test("A replayed hello gets an answer, but the handshake cannot be completed")
  func replay() throws {
    let secret = try secret(oldSecret)
    let recorded = messages(secret)
    let responder = HandshakePeer.responder(secret, seed: 3)
    let answer = responder.receive(recorded.hello)
    #expect(!answer.isEmpty && answer != recorded.answer)
    #expect(responder.receive(recorded.confirm) == [])
    #expect(responder.failure == .invalidMAC && responder.established == nil)
    // The same for a replayed answer to a new hello.
    let initiator = HandshakePeer.initiator(secret, seed: 4).side
    #expect(initiator.receive(recorded.answer) == [])
    #expect(initiator.failure == .invalidMAC)
  }

  @Test("An incomplete message has no effect, wherever it ends")
  func truncation() throws {
    let secret = try secret(oldSecret)
    let whole = messages(secret)
    for length in whole.hello.indices {
      let responder = HandshakePeer.responder(secret)
      #expect(responder.receive(Array(whole.hello[..<length])) == [] && responder.failure == nil)
    }
    for length in whole.answer.indices {
      let initiator = HandshakePeer.initiator(secret).side
      #expect(initiator.receive(Array(whole.answer[..<length])) == [])
      #expect(initiator.failure == nil && initiator.established == nil)
    }
    for length in whole.confirm.indices {
      let responder = HandshakePeer.responder(secret)
      _ = responder.receive(whole.hello + whole.confirm[..<length])
      #expect(responder.failure == nil && responder.established == nil)
    }
  }

  @Test(
    "The highest common version is used",
    arguments: [
      (1...1, 1...1, 1), (1...3, 2...5, 3), (2...5, 1...3, 3), (0...255, 7...7, 7), (4...4, 1...4, 4),
    ] as [(ClosedRange<UInt8>, ClosedRange<UInt8>, UInt8)])
  func versions(dialling: ClosedRange<UInt8>, dialled: ClosedRange<UInt8>, agreed: UInt8) throws {
    let secret = try secret(oldSecret)
    let (initiator, hello) = HandshakePeer.initiator(secret, versions: dialling)
    let responder = HandshakePeer.responder(secret, versions: dialled)
    _ = responder.receive(initiator.receive(responder.receive(hello)))
    try expectLink(initiator, responder, version: agreed)
  }

  @Test("Without a common version, both sides report the versions of the other")
  func noCommonVersion() throws {
    let secret = try secret(oldSecret)
    let (initiator, hello) = HandshakePeer.initiator(secret, versions: 1...2)
    let responder = HandshakePeer.responder(secret, versions: 4...6)
    // The refusal is sent as soon as the version range has arrived, because the rest may have another length in later
    // releases.
    let answer = responder.receive(Array(hello[..<6]))
    #expect(responder.failure == .unsupportedVersion(ours: 4...6, theirs: 1...2))
    _ = initiator.receive(answer)
    #expect(initiator.failure == .unsupportedVersion(ours: 1...2, theirs: 4...6))
    let text = LinkHandshakeError.unsupportedVersion(ours: 1...1, theirs: 4...6).description
    #expect(text.contains("supports 1, the other 4 to 6"))
  }

  @Test("A changed byte in any message makes the receiver reject it")
  func tampering() throws {
    let secret = try secret(oldSecret, newSecret)
    let whole = messages(secret)
    for change in [1, 0x80, 0xff] as [UInt8] {
      for index in whole.hello.indices {
        let responder = HandshakePeer.responder(secret)
        var hello = whole.hello
        hello[index] ^= change
        _ = responder.receive(hello)
        #expect(responder.failure != nil, "byte \(index) of the hello")
      }
      for index in whole.answer.indices {
        let initiator = HandshakePeer.initiator(secret).side
        var answer = whole.answer
        answer[index] ^= change
        #expect(initiator.receive(answer) == [])
        #expect(initiator.failure != nil && initiator.established == nil, "byte \(index) of the answer")
      }
      for index in whole.confirm.indices {
        let responder = HandshakePeer.responder(secret)
        var confirm = whole.confirm
        confirm[index] ^= change
        _ = responder.receive(whole.hello)
        #expect(responder.receive(confirm) == [])
        #expect(responder.failure == .invalidMAC && responder.established == nil, "byte \(index) of the confirmation")
      }
    }
  }

  @Test("A manipulated version range is detected")
  func downgrade() throws {
    let secret = try secret(oldSecret)
    var hello = HandshakePeer.initiator(secret, versions: 1...3).hello
    hello[5] = 1
    let responder = HandshakePeer.responder(secret, versions: 1...3)
    _ = responder.receive(hello)
    #expect(responder.failure == .invalidMAC)
  }

  @Test("A client with another protocol is rejected at the first byte and gets no reply")
  func otherProtocol() throws {
    let secret = try secret(oldSecret)
    let responder = HandshakePeer.responder(secret)
    #expect(responder.receive(Array("G".utf8)) == [])
    #expect(responder.failure == .notTidings)
    responder.unread = []
    responder.failure = nil
    #expect(responder.receive(messages(secret).hello) == [])
    #expect(responder.failure == .notTidings)
    let initiator = HandshakePeer.initiator(secret).side
    #expect(initiator.receive(Array("HTTP/1.1 400 Bad Request\r\n".utf8)) == [])
    #expect(initiator.failure == .notTidings)
  }

  @Test("Random bytes never complete a handshake")
  func anyBytes() throws {
    let seed: UInt64 = 20_260_703
    print("seed \(seed)")
    var random = SeededGenerator(seed: seed)
    let secret = try secret(oldSecret)
    let whole = messages(secret)
    for round in 0..<1500 {
      let responder = HandshakePeer.responder(secret)
      let initiator = HandshakePeer.initiator(secret).side
      // The start of a valid message, or nothing, followed by random bytes.
      let (hello, answer) = (whole.hello.prefix(random.below(44)), whole.answer.prefix(random.below(40)))
      let noise = randomBytes(random.below(200), &random)
      _ = responder.receive(round % 2 == 0 ? noise : hello + noise)
      #expect(initiator.receive(round % 2 == 0 ? noise : answer + noise) == [])
      if round % 3 == 0 {
        let late = HandshakePeer.responder(secret)
        _ = late.receive(whole.hello + noise)
        #expect(late.established == nil)
        #expect(late.failure == (noise.count >= 32 ? .invalidMAC : nil))
      }
      #expect(responder.established == nil && initiator.established == nil)
    }
  }
}
