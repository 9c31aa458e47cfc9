public import Core

/// The header of a frame. A link carries one frame after the other. Numbers are little-endian.
///
/// ```
/// 0  u32  length of the whole frame, this field included
/// 4  u8   kind (WireKind)
/// 5  u8   lane (WireLane)
/// 6  u16  shard, or 0xffff if the message belongs to none
/// 8       payload, which depends on the kind
/// ```
public struct WireFrame: Hashable, Sendable {
  public static let headerSize = 8
  static let noShard: UInt16 = 0xffff

  /// The length of the whole frame.
  public var length: Int
  public var kind: WireKind
  public var lane: WireLane
  /// The shard that the frame is for, which is known without decoding the payload.
  public var shard: ShardID?

  /// The result of examining the received bytes.
  public enum Step: Hashable, Sendable {
    /// At least this many bytes are missing.
    case needMore(Int)
    /// A complete frame. `NodeMessage(decoding:)` decodes its `length` bytes.
    case frame(WireFrame)
    /// The data is invalid. What follows cannot be trusted either, so the link must end.
    case refused(WireError)
  }

  /// Examines the first frame in `buffered`. An invalid header is refused before its payload arrives.
  public static func next(in buffered: RawSpan, limit: Int = WireLimits.frame) -> Step {
    guard buffered.byteCount >= headerSize else { return .needMore(headerSize - buffered.byteCount) }
    do throws(WireError) {
      let frame = try WireFrame(header: buffered, limit: limit)
      return buffered.byteCount >= frame.length ? .frame(frame) : .needMore(frame.length - buffered.byteCount)
    } catch {
      return .refused(error)
    }
  }

  /// Decodes only the header.
  init(header bytes: RawSpan, limit: Int) throws(WireError) {
    var reader = WireReader(bytes)
    let length = try reader.u32()
    guard length >= Self.headerSize else { throw .truncated }
    guard length <= limit else { throw .tooLong }
    let number = try reader.u8()
    guard let kind = WireKind(rawValue: number) else { throw .unknownKind(number) }
    let laneNumber = try reader.u8()
    guard let lane = WireLane(rawValue: laneNumber) else { throw .unknownLane(laneNumber) }
    let shard = try reader.u16()
    guard shard == Self.noShard || shard < WireLimits.shards else { throw .outOfBounds }
    self.length = Int(length)
    self.kind = kind
    self.lane = lane
    self.shard = shard == Self.noShard ? nil : ShardID(shard)
  }
}

/// The priority of a message on a link. Urgent messages never wait behind large ones. Messages within a lane stay in
/// order.
public enum WireLane: UInt8, Hashable, Sendable, CaseIterable {
  /// Heartbeats, votes, acknowledgements, and messages about the link itself.
  case urgent = 0
  /// Records in transit: entries, publishes and pushes, and the replies that must stay in order with them.
  case live = 1
  /// Snapshots, and older messages for subscribers that catch up.
  case bulk = 2
}

/// The kind of message in a frame, as its header encodes it.
public enum WireKind: UInt8, Hashable, Sendable, CaseIterable {
  case hello = 1
  case disconnect = 2
  case ping = 3
  case pong = 4
  case replica = 5
  case heartbeats = 6
  case request = 7
  case reply = 8
  case gossipRequest = 9
  case gossipReply = 10
  case formation = 11
  case statusRequest = 12
  case statusReply = 13
  case order = 14
  case question = 15
  case settings = 16
  case shardMap = 17
  case sharedPush = 18
  case attachmentHeartbeats = 19
}
