import Core
import Testing

@testable import Sealing

@Suite("Encrypted frames of a link")
struct LinkFrameTests {
  private static let key = SealKey([UInt8](repeating: 3, count: 32).span.bytes)

  // An array literal alone would have the element type Int.
  private func bytes(_ bytes: UInt8...) -> [UInt8] { bytes }

  private func frames(_ plains: [[UInt8]]) throws -> [[UInt8]] {
    var sealer = LinkSealer(Self.key)
    var frames: [[UInt8]] = []
    for plain in plains {
      var buffer = ByteBuffer()
      try sealer.seal(plain.span.bytes, header: bytes(5).span.bytes, into: &buffer)
      frames.append(array(buffer.bytes))
    }
    return frames
  }

  /// Decrypts the frames in this order. A nil at the end means that a frame was rejected.
  private func opened(_ frames: [[UInt8]]) -> [[UInt8]?] {
    var opener = LinkOpener(Self.key)
    var outcomes: [[UInt8]?] = []
    for frame in frames {
      var buffer = ByteBuffer()
      do {
        try opener.open(frame.span.bytes, header: bytes(5).span.bytes, into: &buffer)
        outcomes.append(array(buffer.bytes))
      } catch {
        return outcomes + [nil]
      }
    }
    return outcomes
  }

  @Test("Frames are decrypted in order, and are 16 bytes longer than their content")
  func order() throws {
    let plains = [[1, 2, 3], [], Array(0...40), [9]] as [[UInt8]]
    let frames = try frames(plains)
    #expect(frames.map(\.count) == plains.map { $0.count + 16 })
    #expect(opened(frames) == plains)
  }

  @Test("A header from the caller is authenticated")
  func header() throws {
    for damage in [0, 1] as [UInt8] {
      var sealer = LinkSealer(Self.key)
      var opener = LinkOpener(Self.key)
      var sealed = ByteBuffer()
      var plain = ByteBuffer()
      try sealer.seal(bytes(1, 2).span.bytes, header: bytes(5, 6).span.bytes, into: &sealed)
      do throws(LinkFrameError) {
        try opener.open(sealed.bytes, header: bytes(5, 6 ^ damage).span.bytes, into: &plain)
        #expect(damage == 0 && array(plain.bytes) == [1, 2])
      } catch {
        let left = plain.count
        #expect(damage == 1 && error == .forged && left == 0)
      }
    }
  }

  @Test("Repeated, reordered and missing frames are rejected, and so is everything after them")
  func sequence() throws {
    let plains = [[1], [2], [3]] as [[UInt8]]
    let frames = try frames(plains)
    #expect(opened([frames[0], frames[0], frames[1]]) == [[1], nil])
    #expect(opened([frames[1], frames[0]]) == [nil])
    #expect(opened([frames[0], frames[2]]) == [[1], nil])
    var opener = LinkOpener(Self.key)
    var buffer = ByteBuffer()
    let (first, second) = (frames[0], frames[1])
    #expect(throws: LinkFrameError.forged) { try opener.open(second.span.bytes, header: bytes(5).span.bytes, into: &buffer) }
    #expect(throws: LinkFrameError.forged) { try opener.open(first.span.bytes, header: bytes(5).span.bytes, into: &buffer) }
    let left = buffer.count
    #expect(left == 0)
  }

  @Test("A frame with a flipped bit is never decrypted")
  func tampering() throws {
    let frame = try frames([Array("committed".utf8)])[0]
    for index in frame.indices {
      for bit in 0..<8 {
        var damaged = frame
        damaged[index] ^= 1 << UInt8(bit)
        #expect(opened([damaged]) == [nil], "bit \(bit) of byte \(index)")
      }
    }
  }

  @Test("Frames of another key are rejected, including those of the other direction")
  func otherKey() throws {
    let frame = try frames([[1]])[0]
    var opener = LinkOpener(SealKey([UInt8](repeating: 4, count: 32).span.bytes))
    var buffer = ByteBuffer()
    #expect(throws: LinkFrameError.forged) { try opener.open(frame.span.bytes, header: bytes(5).span.bytes, into: &buffer) }
  }

  @Test("A frame with an invalid length is rejected")
  func lengths() {
    var buffer = ByteBuffer()
    var short = LinkOpener(Self.key)
    #expect(throws: LinkFrameError.tooShort(bytes: 15)) {
      try short.open([UInt8](repeating: 0, count: 15).span.bytes, header: bytes(5).span.bytes, into: &buffer)
    }
    var long = LinkOpener(Self.key)
    #expect(throws: LinkFrameError.tooLong(bytes: LinkLimits.sealedFrame + 1)) {
      try long.open([UInt8](repeating: 0, count: LinkLimits.sealedFrame + 1).span.bytes, header: bytes(5).span.bytes, into: &buffer)
    }
  }

  @Test("The largest frame is accepted, and of a larger one nothing is written")
  func largest() throws {
    var sealer = LinkSealer(Self.key)
    var opener = LinkOpener(Self.key)
    var sealed = ByteBuffer()
    var plain = ByteBuffer()
    let most = [UInt8](repeating: 1, count: LinkLimits.plainFrame + 1)
    try sealer.seal(most.span.bytes.extracting(0..<LinkLimits.plainFrame), header: bytes(5).span.bytes, into: &sealed)
    try opener.open(sealed.bytes, header: bytes(5).span.bytes, into: &plain)
    let length = plain.count
    #expect(length == LinkLimits.plainFrame)
    sealed.truncate(to: 3)
    #expect(throws: LinkFrameError.tooLong(bytes: LinkLimits.sealedFrame + 1)) {
      try sealer.seal(most.span.bytes, header: bytes(5).span.bytes, into: &sealed)
    }
    let left = sealed.count
    #expect(left == 3)
  }

  @Test("A key stops at its limit, and reports early that it is nearly used up")
  func keyExhausted() throws {
    let fresh = LinkSealer(Self.key)
    let (early, late) = (fresh.isNearlyExhausted, LinkSealer(Self.key, used: LinkLimits.blocksPerKey / 2).isNearlyExhausted)
    #expect(!early && late)
    // Two blocks are left, which is enough for one frame of up to 16 bytes.
    var sealer = LinkSealer(Self.key, used: LinkLimits.blocksPerKey - 2)
    var opener = LinkOpener(Self.key, used: LinkLimits.blocksPerKey - 2)
    var sealed = ByteBuffer()
    var plain = ByteBuffer()
    let text = [UInt8](repeating: 8, count: 17)
    #expect(throws: LinkFrameError.keyExhausted) {
      try sealer.seal(text.span.bytes, header: bytes(5).span.bytes, into: &sealed)
    }
    let left = sealed.count
    #expect(left == 0)
    try sealer.seal(text.span.bytes.extracting(0..<16), header: bytes(5).span.bytes, into: &sealed)
    try opener.open(sealed.bytes, header: bytes(5).span.bytes, into: &plain)
    #expect(throws: LinkFrameError.keyExhausted) { try sealer.seal(RawSpan(), header: bytes(5).span.bytes, into: &sealed) }
    #expect(throws: LinkFrameError.keyExhausted) { try opener.open(sealed.bytes, header: bytes(5).span.bytes, into: &plain) }
  }

  @Test("Random bytes are never decrypted")
  func anyBytes() {
    let seed: UInt64 = 20_260_704
    print("seed \(seed)")
    var random = SeededGenerator(seed: seed)
    for _ in 0..<2000 {
      let length = 16 + random.below(60)
      let noise = randomBytes(length, &random)
      #expect(opened([noise]) == [nil])
    }
  }
}
