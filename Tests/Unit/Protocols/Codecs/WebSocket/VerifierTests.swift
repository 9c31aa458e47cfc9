import Core
import TestSupport
import Testing
import WebSocket

/// The result must not depend on how the bytes are split, for valid and for damaged input.
@Suite struct VerifierTests {
  @Test("The result does not depend on how frames are split, even if they are damaged")
  func conversation() throws {
    let bytes =
      frame(.text, "κόσμε", final: false) + frame(.ping, "p") + frame(.continuation, "!") + frame(.binary, sample(130))
      + closeFrame(1000, Array("bye".utf8))
    let outcomes = try CodecVerifier.verify(bytes) { receive($0) }
    #expect(outcomes == [.ping("p"), .text("κόσμε!"), .binary(sample(130)), .close(1000, "bye")])
  }

  @Test("The result does not depend on how compressed frames are split, even if they are damaged")
  func compressed() throws {
    let hello: [UInt8] = [0xf2, 0x48, 0xcd, 0xc9, 0xc9, 0x07, 0x00]
    let bytes =
      frame(.text, Array(hello[..<3]), final: false, compressed: true) + frame(.pong, "")
      + frame(.continuation, Array(hello[3...]))
      + frame(.binary, hello, compressed: true)
    let outcomes = try CodecVerifier.verify(bytes) { receive($0, .compressing) }
    #expect(outcomes == [.pong(""), .text("Hello"), .binary("Hello")])
  }

  @Test("A client's result does not depend on how server frames are split")
  func client() throws {
    let bytes =
      serverFrame(.text, Array("€".utf8), final: false) + serverFrame(.continuation, sample(3).map { $0 & 0x7f })
    try CodecVerifier.verify(bytes) { receive($0, .client) }
    try CodecVerifier.verify(bytes, followedBy: serverFrame(.ping, [])) { receive($0, .client) }
  }

  @Test("A frame with invalid text fails in the same way however it is split")
  func failing() throws {
    for bad in TextTests.bad { try CodecVerifier.verify(frame(.text, Array("ok ".utf8) + bad)) { receive($0) } }
  }
}
