import Core
import Testing
import Wire

@testable import Links

@Suite("Lanes in frames")
struct ChannelTests {
  private static func array(_ span: RawSpan) -> [UInt8] { span.withUnsafeBytes { Array($0) } }

  /// Reads bytes that arrive in pieces of this length, and returns the numbers of all messages.
  private static func numbers(_ bytes: [UInt8], by piece: Int) throws -> [UInt64?] {
    let channel = LinkChannel()
    var unread: [UInt8] = []
    var numbers: [UInt64?] = []
    var at = 0
    while at < bytes.count {
      let end = min(bytes.count, at + piece)
      unread += bytes[at..<end]
      at = end
      while let opened = try channel.readFrame(unread.span.bytes) {
        unread.removeFirst(opened.taken)
        guard let whole = try channel.removeCompleteMessages(opened.lane, limit: WireLimits.frame) else { continue }
        var from = 0
        while case .frame(let frame) = WireFrame.next(in: whole.bytes.extracting(from..<whole.count)) {
          numbers.append(try NodeMessage(decoding: whole.slice(from..<from + frame.length)).number)
          from += frame.length
        }
        #expect(from == whole.count)
      }
    }
    #expect(unread.isEmpty)
    return numbers
  }

  @Test(
    "The messages and their order are the same, however the bytes are split", arguments: [1, 7, 1000, 65_557, 1 << 24])
  func cuts(piece: Int) throws {
    var channel = LinkChannel()
    for number in 1...30 {
      switch number % 3 {
      case 0: try channel.append(urgent(UInt64(number)), limit: WireLimits.frame)
      case 1: try channel.append(live(UInt64(number), results: number * 200), limit: WireLimits.frame)
      default: try channel.append(bulk(UInt64(number), bytes: number * 100), limit: WireLimits.frame)
      }
    }
    let queued = channel.queuedBytes()
    var buffer = ByteBuffer()
    while channel.writeNextFrame(into: &buffer) {}
    #expect(channel.queuedBytes() == 0 && buffer.count > queued)
    let numbers = try Self.numbers(Self.array(buffer.bytes), by: piece).compactMap { $0 }
    let urgentOnes = (1...30).filter { $0 % 3 == 0 }.map(UInt64.init)
    #expect(Array(numbers.prefix(10)) == urgentOnes)
    #expect(numbers.filter { $0 % 3 == 1 } == (1...30).filter { $0 % 3 == 1 }.map(UInt64.init))
    #expect(numbers.filter { $0 % 3 == 2 } == (1...30).filter { $0 % 3 == 2 }.map(UInt64.init))
    #expect(numbers.count == 30)
  }

  @Test("An urgent message interrupts a long one")
  func interruption() throws {
    var channel = LinkChannel()
    var buffer = ByteBuffer()
    try channel.append(bulk(1, bytes: 500_000), limit: WireLimits.frame)
    let hasWritten = channel.writeNextFrame(into: &buffer)
    #expect(hasWritten)
    try channel.append(urgent(2), limit: WireLimits.frame)
    while channel.writeNextFrame(into: &buffer) {}
    #expect(try Self.numbers(Self.array(buffer.bytes), by: 1 << 20) == [2, 1])
  }

  @Test("The bytes leave a lane in the order in which they were added, in pieces of any length", arguments: [1, 2, 3])
  func queue(seed: UInt64) throws {
    print("seed \(seed)")
    var random = SeededGenerator(seed: seed)
    let queue = LaneQueue()
    var expected = ByteBuffer()
    var taken: [UInt8] = []
    for number in 0..<400 {
      let message = bulk(UInt64(number), bytes: random.below(random.below(10) == 0 ? 400_000 : 3000))
      try queue.append(message, limit: WireLimits.frame)
      try message.encode(into: &expected)
      while queue.count > 0, random.below(3) > 0 {
        queue.consume(atMost: 1 + random.below(100_000)) { (bytes: RawSpan) in taken += Self.array(bytes) }
      }
      #expect(queue.count == expected.count - taken.count)
    }
    while queue.count > 0 { queue.consume(atMost: 65_536) { (bytes: RawSpan) in taken += Self.array(bytes) } }
    #expect(Bytes(taken) == Bytes(copying: expected.bytes))
  }

  @Test("An invalid lane or length is rejected, and so is a message in the wrong lane")
  func invalidFrames() throws {
    func read(_ bytes: [UInt8]) throws(WireError) -> Int? { try LinkChannel().readFrame(bytes.span.bytes)?.taken }
    #expect(try read([1, 0, 0, 0, 0, 7]) == 6)
    #expect(try read([0, 0, 1, 0, 0]) == nil, "the longest frame")
    #expect(throws: WireError.tooLong) { try read([1, 0, 1, 0, 0]) }
    #expect(throws: WireError.truncated) { try read([0, 0, 0, 0, 0]) }
    #expect(throws: WireError.unknownLane(9)) { try read([1, 0, 0, 0, 9]) }
    let assembly = LaneAssembly(.live)
    try urgent(1).encode(into: &assembly.buffer)
    #expect(throws: WireError.contradiction) { try assembly.removeCompleteMessages(limit: WireLimits.frame) }
  }
}
