import Core
import Testing

@testable import WebSocket

@Suite struct CompressionTests {
  private func compressed(_ payload: [UInt8], _ deflater: Deflater = Deflater()) -> [UInt8] {
    written { buffer in deflater.compress(payload.span.bytes, into: &buffer) }
  }

  private func message(_ opcode: WebSocketOpcode, _ wire: [UInt8]) -> [UInt8] { frame(opcode, wire, compressed: true) }

  @Test(
    "The examples in RFC 7692, section 7.2.3, are decompressed",
    arguments: [
      [0xf2, 0x48, 0xcd, 0xc9, 0xc9, 0x07, 0x00],
      [0x00, 0x05, 0x00, 0xfa, 0xff, 0x48, 0x65, 0x6c, 0x6c, 0x6f, 0x00],
      [0xf3, 0x48, 0xcd, 0xc9, 0xc9, 0x07, 0x00, 0x00],
      [0xf2, 0x48, 0x05, 0x00, 0x00, 0x00, 0xff, 0xff, 0xca, 0xc9, 0xc9, 0x07, 0x00],
    ] as [[UInt8]])
  func examples(wire: [UInt8]) {
    #expect(receive(message(.text, wire), .compressing) == [.text("Hello")])
    for cut in 0...wire.count {
      let fragments =
        frame(.text, Array(wire[..<cut]), final: false, compressed: true) + frame(.ping, "")
        + frame(.continuation, Array(wire[cut...]))
      #expect(receive(fragments, .compressing) == [.ping(""), .text("Hello")])
      #expect(receive(fragments.map { [$0] }, .compressing) == [.ping(""), .text("Hello")])
    }
  }

  @Test("Blocks can refer to data before a block that is marked as final")
  func afterFinalBlock() {
    // "Hello" in a final block, then a block that copies five bytes from an offset of five, then the flush.
    let wire: [UInt8] = [0xf3, 0x48, 0xcd, 0xc9, 0xc9, 0x07, 0x00] + [0x02, 0x13, 0x00, 0x00]
    #expect(receive(message(.text, wire), .compressing) == [.text("HelloHello")])
  }

  @Test("A message that refers to an earlier message fails")
  func contextTakeover() {
    let second: [UInt8] = [0xf2, 0x00, 0x11, 0x00, 0x00]
    let bytes = message(.text, [0xf2, 0x48, 0xcd, 0xc9, 0xc9, 0x07, 0x00]) + message(.text, second)
    #expect(receive(bytes, .compressing) == [.text("Hello"), .failed(.compressionInvalid)])
  }

  @Test("zlib decompresses messages of every size, also those that do not shrink, or that end like a flush")
  func sizes() {
    let deflater = Deflater()
    var random = SeededGenerator(seed: 1)
    for count in [0, 1, 2, 10, 255, 256, 257, 5000, 65535, 65536, 200_000] {
      let noise = (0..<count).map { _ in UInt8(truncatingIfNeeded: random.next()) }
      for payload in [sample(count), [UInt8](repeating: 0x61, count: count), noise, noise + [0, 0, 0xff, 0xff]] {
        let wire = compressed(payload, deflater)
        #expect(receive(message(.binary, wire), .compressing) == [.binary(payload)])
        #expect(
          receive(serverFrame(.binary, wire, compressed: true), ReceiverSettings(role: .client, compression: true)) == [
            .binary(payload)
          ])
      }
    }
    #expect(compressed([UInt8](repeating: 0x61, count: 10_000), deflater).count < 100)
  }

  @Test("A deflater does not use data from earlier messages")
  func noContext() {
    let deflater = Deflater()
    let text = Array("the same text, compressed twice, is the same bytes twice".utf8)
    #expect(compressed(text, deflater) == compressed(text, deflater))
    _ = compressed(sample(100_000), deflater)
    #expect(compressed(text, deflater) == compressed(text, Deflater()))
  }

  @Test("Compressed and uncompressed messages can alternate, and a compressed message can be empty")
  func alternating() {
    let bytes =
      message(.text, compressed(Array("one".utf8))) + frame(.text, "two") + message(.binary, [])
      + message(.text, [0x00])
    #expect(receive(bytes, .compressing) == [.text("one"), .text("two"), .binary(""), .text("")])
  }

  @Test("The compressed bit is rejected without negotiation, on continuations and on control frames")
  func misplacedBit() {
    let wire = compressed(Array("x".utf8))
    #expect(receive(message(.text, wire)) == [.failed(.reservedBits)])
    let first = frame(.text, wire, final: false, compressed: true)
    #expect(receive(first + frame(.continuation, [], compressed: true), .compressing) == [.failed(.reservedBits)])
    #expect(receive(frame(.ping, [], compressed: true), .compressing) == [.failed(.reservedBits)])
  }

  @Test("Invalid or truncated compressed data fails with 1007")
  func invalid() {
    for wire in [[0xff, 0xff, 0xff], [0x06], [0xf2, 0x48, 0xcd], [0x00, 0x05, 0x00, 0x00, 0x00, 0x48]] as [[UInt8]] {
      #expect(receive(message(.binary, wire), .compressing) == [.failed(.compressionInvalid)])
    }
    let whole = compressed(sample(300))
    for count in 1..<whole.count - 1 {
      #expect(receive(message(.binary, Array(whole[..<count])), .compressing) == [.failed(.compressionInvalid)])
    }
    #expect(WebSocketError.compressionInvalid.code.rawValue == 1007)
  }

  @Test("Decompressed text must be valid UTF-8")
  func intextIfUTF8() {
    for bad in TextTests.bad {
      #expect(receive(message(.text, compressed(bad)), .compressing) == [.failed(.textNotUTF8)])
      #expect(receive(message(.binary, compressed(bad)), .compressing) == [.binary(bad)])
    }
    let text = Array(String(repeating: "a€😀", count: 20_000).utf8)
    #expect(receive(message(.text, compressed(text)), .compressing) == [.text(text)])
  }

  @Test("The size limit applies exactly to the decompressed message")
  func limit() {
    let setting = ReceiverSettings(compression: true, limit: 1000)
    for payload in [
      [UInt8](repeating: 0x61, count: 1000), (0..<1000).map { UInt8(truncatingIfNeeded: $0 &* 167 ^ $0 >> 3) },
    ] {
      #expect(receive(message(.binary, compressed(payload)), setting) == [.binary(payload)])
      #expect(receive(message(.binary, compressed(payload + [0])), setting) == [.failed(.messageTooBig)])
    }
  }

  @Test("A compression bomb is stopped at the size limit, or at its first chunk if it is not valid text")
  func bombs() {
    let inflater = Inflater()
    let zeros = compressed([UInt8](repeating: 0x61, count: 32 << 20))
    #expect(zeros.count < 200_000)
    #expect(throws: WebSocketError.messageTooBig) {
      try inflater.inflate(zeros.span.bytes, limit: 1 << 20, isText: true)
    }
    #expect(inflater.heldBytes <= 4 << 20)
    let bad = compressed([UInt8](repeating: 0xff, count: 32 << 20))
    let other = Inflater()
    #expect(throws: WebSocketError.textNotUTF8) {
      try other.inflate(bad.span.bytes, limit: 32 << 20, isText: true)
    }
    #expect(other.heldBytes <= 64 << 10)
  }

  @Test(
    "A message of very many empty blocks fails, because each block costs time",
    arguments: [[0x03, 0x00], [0x00, 0x00, 0x00, 0xff, 0xff]] as [[UInt8]])
  func emptyBlocks(block: [UInt8]) {
    func wire(_ count: Int) -> [UInt8] { Array(repeatElement(block, count: count).joined()) + [0x00] }
    #expect(receive(message(.binary, wire(1000)), .compressing) == [.binary([])])
    #expect(receive(message(.binary, wire(2000)), .compressing) == [.failed(.compressionInvalid)])
  }

  @Test("Several connections can share one inflater while their messages arrive interleaved")
  func sharedInflater() {
    let inflater = Inflater()
    var first = WebSocketReceiver(role: .server, allowsCompression: true)
    var second = WebSocketReceiver(role: .server, allowsCompression: true)
    let wires = [
      message(.text, compressed(Array("first first first".utf8))),
      message(.text, compressed(Array("second second".utf8))),
    ]
    var texts: [String] = []
    func feed(_ receiver: inout WebSocketReceiver, _ bytes: ArraySlice<UInt8>) {
      var bytes = Array(bytes)
      bytes.withUnsafeMutableBytes {
        var span = $0.mutableBytes
        var offset = 0
        if case .message(let message) = receiver.next(&span, &offset, inflater: inflater) {
          texts.append(receiver.read(message, in: span.bytes) { $0.text })
        }
      }
    }
    feed(&first, wires[0][..<12])
    feed(&second, wires[1][..<10])
    feed(&first, wires[0][12...])
    feed(&second, wires[1][10...])
    #expect(texts == ["first first first", "second second"])
  }
}
