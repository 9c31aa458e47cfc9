public import Core

/// The actions that the caller of `GossipNode` must carry out. They are independent of each other.
public struct GossipOutput: Sendable {
  /// Datagrams to encrypt and send.
  public var packets: [GossipPacket] = []
  /// Streams to open. Send the bytes, then call `receive(reply:)` with the answer, or `streamFailed`.
  public var streams: [GossipStream] = []
  /// The answer to the request that was just received. If it is nil, close the stream.
  public var streamReply: Bytes?
  /// Why the frame that was just received has had no effect.
  public var refusal: GossipError?
  public var events: [GossipEvent] = []
  /// Resolve the names of the seeds again and call `join`. Without seeds, ignore this.
  public var needsSeeds = false

  public init() {}

  public mutating func removeAll() {
    packets.removeAll(keepingCapacity: true)
    streams.removeAll(keepingCapacity: true)
    streamReply = nil
    refusal = nil
    events.removeAll(keepingCapacity: true)
    needsSeeds = false
  }
}

/// A datagram to encrypt and send.
public struct GossipPacket: Sendable {
  public let to: GossipAddress
  public let bytes: Bytes
}

/// A request over TCP that expects one answer: a state exchange, or a ping after UDP packets were lost.
public struct GossipStream: Sendable {
  /// Identifies the stream in `receive(reply:)` and `streamFailed`.
  public let token: UInt32
  public let to: GossipAddress
  public let bytes: Bytes
}

/// A change of the membership. `died` is only a hint: verify it before you act on it.
public enum GossipEvent: Hashable, Sendable {
  /// The member is new, or is back after it had died, left or restarted. If it restarted too fast to be missed, `died`
  /// comes first.
  case joined(Member)
  /// The profile or address of the member changed.
  case updated(Member)
  case suspected(NodeID, by: NodeID)
  /// A suspect answered again.
  case recovered(NodeID)
  case died(NodeID)
  case left(NodeID)
  /// A member that was dead or gone for long was removed from the table.
  case removed(NodeID)
  /// Others considered this node suspect or dead, and it refuted that.
  case selfSuspected(by: NodeID)
}
