internal import Core
internal import Wire

/// Converts messages to bytes and back, for one connection. It has no socket.
///
/// There are three lanes, each with its own stream of messages. A frame contains a piece of one lane, so a
/// short message in one lane can interrupt a long one in another:
///
///     u32 length after the header, u8 lane, the piece
struct LinkChannel: ~Copyable {
  static let headerSize = 5

  private let queues = WireLane.allCases.map { _ in LaneQueue() }
  private let assemblies = WireLane.allCases.map { LaneAssembly($0) }
  private var framesSinceBulk = 0

  func queued(_ lane: WireLane) -> Int { queues[Int(lane.rawValue)].count }

  func removed(_ lane: WireLane) -> Int { queues[Int(lane.rawValue)].removed }

  func queuedBytes() -> Int { queues[0].count + queues[1].count + queues[2].count }

  func append(_ message: NodeMessage, limit: Int) throws(WireError) {
    try queues[Int(message.lane.rawValue)].append(message, limit: limit)
  }

  /// Appends a frame with the next piece. Urgent has priority over live, and live over bulk. Returns false if nothing
  /// waits.
  mutating func writeNextFrame(into buffer: inout ByteBuffer) -> Bool {
    guard let lane = nextLane() else { return false }
    queues[Int(lane.rawValue)].consume(atMost: LinkBounds.frameBytes) { (piece: RawSpan) in
      buffer.append(littleEndian: UInt32(piece.byteCount))
      buffer.append(lane.rawValue)
      buffer.append(piece)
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

  /// Reads the frame at the start of `input`. Returns its size and lane, or nil if it is incomplete.
  func readFrame(_ input: RawSpan) throws(WireError) -> (taken: Int, lane: WireLane)? {
    guard input.byteCount >= LinkChannel.headerSize else { return nil }
    let length = Int(input.littleEndian(UInt32.self, at: 0))
    // Check the header before waiting for the rest.
    guard length > 0 else { throw .truncated }
    guard length <= LinkBounds.frameBytes else { throw .tooLong }
    guard let lane = WireLane(rawValue: input.byte(at: 4)) else { throw .unknownLane(input.byte(at: 4)) }
    let end = LinkChannel.headerSize + length
    guard input.byteCount >= end else { return nil }
    assemblies[Int(lane.rawValue)].buffer.append(input.extracting(LinkChannel.headerSize..<end))
    return (end, lane)
  }

  /// Removes and returns the complete messages of a lane.
  func removeCompleteMessages(_ lane: WireLane, limit: Int) throws(WireError) -> Bytes? {
    try assemblies[Int(lane.rawValue)].removeCompleteMessages(limit: limit)
  }
}
