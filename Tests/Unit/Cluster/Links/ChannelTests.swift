import Core
import Sealing
import Testing
import Wire

@testable import Links

@Suite("Lanes in encrypted frames")
struct ChannelTests {
  /// The keys of both ends of a link.
  private static func pair() throws -> (LinkKeys, LinkKeys) {
    let shared = try secret(clusterSecret)
    var toOther = ByteBuffer()
    var back = ByteBuffer()
    var initiator = LinkHandshake.initiator(secret: shared, privateKey: [UInt8](repeating: 1, count: 32).span.bytes, into: &toOther)
    var responder = LinkHandshake.responder(secret: shared, privateKey: [UInt8](repeating: 2, count: 32).span.bytes)
    _ = try responder.receive(toOther.bytes, into: &back)
    toOther.removeAll()
    let one = try initiator.receive(back.bytes, into: &toOther).established
    let two = try responder.receive(toOther.bytes, into: &back).established
    return (try #require(one).keys, try #require(two).keys)
  }

  private static func array(_ span: RawSpan) -> [UInt8] { (0..<span.byteCount).map { span.byte(at: $0) } }

  /// Decrypts bytes that arrive in pieces of this length, and returns the numbers of all messages.
  private static func numbers(_ bytes: [UInt8], by piece: Int, _ keys: LinkKeys) throws -> [UInt64?] {
    var channel = LinkChannel(keys)
    var unread: [UInt8] = []
    var numbers: [UInt64?] = []
    var at = 0
    while at < bytes.count {
      let end = min(bytes.count, at + piece)
      unread += bytes[at..<end]
      at = end
      while let opened = try channel.open(unread.span.bytes) {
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

  @Test("The messages and their order are the same, however the bytes are split", arguments: [1, 7, 1000, 65_557, 1 << 24])
  func cuts(piece: Int) throws {
    let (one, two) = try Self.pair()
    var channel = LinkChannel(one)
    for number in 1...30 {
      switch number % 3 {
      case 0: try channel.append(urgent(UInt64(number)), limit: WireLimits.frame)
      case 1: try channel.append(live(UInt64(number), results: number * 200), limit: WireLimits.frame)
      default: try channel.append(bulk(UInt64(number), bytes: number * 100), limit: WireLimits.frame)
      }
    }
    let queued = channel.queuedBytes()
    var buffer = ByteBuffer()
    while try channel.sealNextFrame(into: &buffer) {}
    #expect(channel.queuedBytes() == 0 && buffer.count > queued)
    let numbers = try Self.numbers(Self.array(buffer.bytes), by: piece, two).compactMap { $0 }
    let urgentOnes = (1...30).filter { $0 % 3 == 0 }.map(UInt64.init)
    #expect(Array(numbers.prefix(10)) == urgentOnes)
    #expect(numbers.filter { $0 % 3 == 1 } == (1...30).filter { $0 % 3 == 1 }.map(UInt64.init))
    #expect(numbers.filter { $0 % 3 == 2 } == (1...30).filter { $0 % 3 == 2 }.map(UInt64.init))
    #expect(numbers.count == 30)
  }

  @Test("An urgent message interrupts a long one")
  func interruption() throws {
    let (one, two) = try Self.pair()
    var channel = LinkChannel(one)
    var buffer = ByteBuffer()
    try channel.append(bulk(1, bytes: 500_000), limit: WireLimits.frame)
    #expect(try channel.sealNextFrame(into: &buffer))
    try channel.append(urgent(2), limit: WireLimits.frame)
    while try channel.sealNextFrame(into: &buffer) {}
    #expect(try Self.numbers(Self.array(buffer.bytes), by: 1 << 20, two) == [2, 1])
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
    #expect(taken == Self.array(expected.bytes))
  }

  @Test("An invalid lane, length or tag is rejected, and so is a message in the wrong lane")
  func invalidFrames() throws {
    let (one, two) = try Self.pair()
    func sealed(_ harm: (inout [UInt8]) -> Void) throws -> LinkChannel.ChannelError? {
      var channel = LinkChannel(one)
      try channel.append(urgent(1), limit: WireLimits.frame)
      var buffer = ByteBuffer()
      _ = try channel.sealNextFrame(into: &buffer)
      var bytes = Self.array(buffer.bytes)
      harm(&bytes)
      var opener = LinkChannel(two)
      do throws(LinkChannel.ChannelError) {
        _ = try opener.open(bytes.span.bytes)
        return nil
      } catch {
        return error
      }
    }
    #expect(try sealed { _ in } == nil)
    #expect(try sealed { $0[4] = 9 } == .wire(.unknownLane(9)))
    #expect(try sealed { $0[4] = 1 } == .frame(.forged))
    #expect(try sealed { $0[0] = 3 } == .frame(.tooShort(bytes: 3)))
    #expect(try sealed { $0[3] = 1 } != nil)
    #expect(try sealed { $0[8] ^= 1 } == .frame(.forged))
    let assembly = LaneAssembly(.live)
    try urgent(1).encode(into: &assembly.buffer)
    #expect(throws: WireError.contradiction) { try assembly.removeCompleteMessages(limit: WireLimits.frame) }
  }
}
