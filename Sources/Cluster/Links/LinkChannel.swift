internal import Core
internal import Sealing
internal import Wire

/// Converts messages to encrypted bytes and back, for one connection. It has no socket.
///
/// There are three lanes, each with its own stream of messages. An encrypted frame contains a piece of one lane, so a
/// short message in one lane can interrupt a long one in another:
///
///     u32 length after the header, u8 lane, ciphertext, tag; the header is authenticated
struct LinkChannel: ~Copyable {
  static let headerSize = 5
  private static let tagLength = LinkLimits.sealedFrame - LinkLimits.plainFrame

  /// The received data is invalid.
  enum ChannelError: Error, Hashable {
    case frame(LinkFrameError)
    case wire(WireError)
  }

  private var sealer: LinkSealer
  private var opener: LinkOpener
  private let queues: [LaneQueue]
  private let assemblies: [LaneAssembly]
  private var framesSinceBulk = 0

  init(_ keys: LinkKeys) {
    sealer = LinkSealer(keys.sending)
    opener = LinkOpener(keys.receiving)
    queues = WireLane.allCases.map { _ in LaneQueue() }
    assemblies = WireLane.allCases.map { LaneAssembly($0) }
  }

  func isNearlyExhausted() -> Bool { sealer.isNearlyExhausted }

  func queued(_ lane: WireLane) -> Int { queues[Int(lane.rawValue)].count }

  func queuedBytes() -> Int { queues[0].count + queues[1].count + queues[2].count }

  func append(_ message: NodeMessage, limit: Int) throws(WireError) {
    try queues[Int(message.lane.rawValue)].append(message, limit: limit)
  }

  /// Encrypts the next piece. Urgent has priority over live, and live over bulk. Returns false if nothing waits.
  mutating func sealNextFrame(into buffer: inout ByteBuffer) throws(LinkFrameError) -> Bool {
    guard let lane = nextLane() else { return false }
    let queue = queues[Int(lane.rawValue)]
    try queue.consume(atMost: LinkBounds.frameBytes) { (plain: RawSpan) throws(LinkFrameError) in
      let start = buffer.count
      buffer.append(littleEndian: UInt32(plain.byteCount + LinkChannel.tagLength))
      buffer.append(lane.rawValue)
      var header = ByteBuffer(capacity: LinkChannel.headerSize)
      header.append(buffer.bytes.extracting(start..<buffer.count))
      try sealer.seal(plain, header: header.bytes, into: &buffer)
    }
    return true
  }

  private mutating func nextLane() -> WireLane? {
    let hasBulk = queued(.bulk) > 0
    if queued(.urgent) > 0 { return .urgent }
    if queued(.live) > 0 {
      framesSinceBulk += 1
      guard hasBulk, framesSinceBulk >= LinkBounds.bulkShare else { return .live }
    }
    framesSinceBulk = 0
    return hasBulk ? .bulk : nil
  }

  /// Decrypts the frame at the start of `input`. Returns its size and lane, or nil if it is incomplete.
  mutating func open(_ input: RawSpan) throws(ChannelError) -> (taken: Int, lane: WireLane)? {
    guard input.byteCount >= LinkChannel.headerSize else { return nil }
    let length = Int(UInt32(littleEndian: unsafe input.unsafeLoadUnaligned(fromByteOffset: 0, as: UInt32.self)))
    // Check the length before waiting for the rest. It is authenticated later.
    guard length > LinkChannel.tagLength else { throw .frame(.tooShort(bytes: length)) }
    guard length <= LinkBounds.frameBytes + LinkChannel.tagLength else { throw .frame(.tooLong(bytes: length)) }
    guard let lane = WireLane(rawValue: input.byte(at: 4)) else { throw .wire(.unknownLane(input.byte(at: 4))) }
    let end = LinkChannel.headerSize + length
    guard input.byteCount >= end else { return nil }
    do throws(LinkFrameError) {
      try opener.open(
        input.extracting(LinkChannel.headerSize..<end), header: input.extracting(0..<LinkChannel.headerSize),
        into: &assemblies[Int(lane.rawValue)].buffer)
    } catch {
      throw .frame(error)
    }
    return (end, lane)
  }

  /// Removes and returns the complete messages of a lane.
  func removeCompleteMessages(_ lane: WireLane, limit: Int) throws(ChannelError) -> Bytes? {
    do throws(WireError) {
      return try assemblies[Int(lane.rawValue)].removeCompleteMessages(limit: limit)
    } catch {
      throw .wire(error)
    }
  }
}
