import Core
import Gossip

@testable import Sealing

func hex(_ text: String) -> [UInt8] {
  let digits = text.utf8.filter { $0 != UInt8(ascii: " ") }
  return stride(from: 0, to: digits.count, by: 2).map { at in
    UInt8(String(decoding: digits[at..<at + 2], as: UTF8.self), radix: 16)!
  }
}

func array(_ span: RawSpan) -> [UInt8] { (0..<span.byteCount).map { span.byte(at: $0) } }

func secret(_ lines: String...) throws(ClusterSecretError) -> ClusterSecret {
  try ClusterSecret(parsing: Array(lines.joined(separator: "\n").utf8).span.bytes)
}

/// Secrets for tests only.
let oldSecret = "a secret of the old days"
let newSecret = "a secret of the new days"

func randomBytes(_ count: Int, _ random: inout SeededGenerator) -> [UInt8] {
  (0..<count).map { _ in UInt8(truncatingIfNeeded: random.next() >> 20) }
}

/// One side of a handshake, with its unread input and its results.
final class HandshakePeer {
  var handshake: LinkHandshake
  var unread: [UInt8] = []
  var established: LinkHandshakeResult?
  var failure: LinkHandshakeError?

  init(_ handshake: consuming LinkHandshake) { self.handshake = handshake }

  static func initiator(
    _ secret: ClusterSecret, seed: UInt8 = 1, versions: ClosedRange<UInt8> = 1...1
  ) -> (side: HandshakePeer, hello: [UInt8]) {
    var output = ByteBuffer()
    let key = [UInt8](repeating: seed, count: 32)
    let handshake = LinkHandshake.initiator(secret: secret, privateKey: key.span.bytes, versions: versions, into: &output)
    return (HandshakePeer(handshake), array(output.bytes))
  }

  static func responder(_ secret: ClusterSecret, seed: UInt8 = 2, versions: ClosedRange<UInt8> = 1...1) -> HandshakePeer {
    let key = [UInt8](repeating: seed, count: 32)
    return HandshakePeer(LinkHandshake.responder(secret: secret, privateKey: key.span.bytes, versions: versions))
  }

  /// Passes bytes to the handshake and returns its response.
  func receive(_ bytes: [UInt8]) -> [UInt8] {
    unread += bytes
    var output = ByteBuffer()
    do throws(LinkHandshakeError) {
      while true {
        let progress = try handshake.receive(unread.span.bytes, into: &output)
        unread.removeFirst(progress.consumed)
        if let made = progress.established { established = made }
        if progress.consumed == 0 { break }
      }
    } catch {
      failure = error
    }
    return array(output.bytes)
  }
}

extension SealKey: Equatable {
  static func == (one: SealKey, other: SealKey) -> Bool { isEqualInConstantTime(one.bytes, other.bytes) }
}
