public import Core
internal import Placement
internal import ShardAPI

extension NodeMessage {
  /// Appends the complete frame. If the message exceeds a limit, this throws an error and appends nothing.
  public func encode(into buffer: inout ByteBuffer, limit: Int = WireLimits.frame) throws(WireError) {
    let start = buffer.count
    do throws(WireError) {
      if let shard, shard.value >= WireLimits.shards { throw .outOfBounds }
      buffer.append(littleEndian: UInt32(0))
      buffer.append(kind.rawValue)
      buffer.append(lane.rawValue)
      buffer.append(littleEndian: shard?.value ?? WireFrame.noShard)
      try encodePayload(into: &buffer)
      let length = buffer.count - start
      guard length <= limit else { throw .tooLong }
      buffer.store(littleEndian: UInt32(length), at: start)
    } catch {
      buffer.truncate(to: start)
      throw error
    }
  }

  private func encodePayload(into buffer: inout ByteBuffer) throws(WireError) {
    switch self {
    case .hello(let hello): try hello.encode(into: &buffer)
    case .disconnect(let disconnect): try buffer.append(value: disconnect)
    case .ping(let stamp): buffer.append(littleEndian: stamp)
    case .pong(let stamp, let clocks):
      buffer.append(littleEndian: stamp)
      try buffer.append(value: clocks)
    case .replica(_, let message): try message.encode(into: &buffer)
    case .heartbeats(let beats): try buffer.append(beats)
    case .request(_, let request): try request.encode(into: &buffer)
    case .reply(let edge, let reply):
      buffer.append(littleEndian: edge.value)
      try reply.encode(into: &buffer)
    case .sharedPush(let shared): try shared.encode(into: &buffer)
    case .attachmentHeartbeats(let beats):
      try buffer.append(count: beats.count, atMost: WireLimits.attachmentHeartbeats)
      for beat in beats { try buffer.append(value: beat) }
    case .gossipRequest(let ticket, let bytes): try buffer.append(ticket, bytes, atMost: WireLimits.gossip)
    case .gossipReply(let ticket, let bytes):
      buffer.append(littleEndian: ticket)
      buffer.append(boolean: bytes != nil)
      guard let bytes else { return }
      guard bytes.count <= WireLimits.gossip else { throw .tooLong }
      buffer.append(bytes)
    case .formation(let message): try buffer.append(value: message)
    case .statusRequest(let ticket, let bytes), .statusReply(let ticket, let bytes):
      try buffer.append(ticket, bytes, atMost: WireLimits.status)
    case .order(_, let order): try buffer.append(value: order)
    case .settings(let settings): try buffer.append(value: settings)
    case .shardMap(let map): try buffer.append(value: map)
    case .question(let message): try buffer.append(value: message)
    }
  }

  /// Decodes exactly one frame. Records, entries and pieces of snapshots are complete. They are not copied, but share
  /// the memory of `bytes`.
  public init(decoding bytes: Bytes, limit: Int = WireLimits.frame) throws(WireError) {
    let frame = try WireFrame(header: bytes.bytes, limit: limit)
    guard frame.length >= bytes.count else { throw .trailingBytes }
    guard frame.length == bytes.count else { throw .truncated }
    self = try NodeMessage(frame, payload: bytes.slice(WireFrame.headerSize..<bytes.count))
    guard lane == frame.lane, shard == frame.shard else { throw .contradiction }
  }

  private init(_ frame: WireFrame, payload: Bytes) throws(WireError) {
    var reader = WireReader(payload.bytes)
    switch frame.kind {
    case .hello: self = .hello(try reader.hello())
    case .disconnect: self = .disconnect(try reader.value())
    case .ping: self = .ping(stamp: try reader.u64())
    case .pong: self = .pong(stamp: try reader.u64(), try reader.value())
    case .replica:
      guard let shard = frame.shard else { throw .contradiction }
      self = .replica(shard, try reader.replicaMessage(in: payload))
    case .heartbeats: self = .heartbeats(try reader.heartbeats(in: payload))
    case .request:
      guard let shard = frame.shard else { throw .contradiction }
      self = .request(shard, try reader.request(in: payload))
    case .reply:
      guard let shard = frame.shard else { throw .contradiction }
      self = .reply(edge: try reader.edge(), try reader.reply(of: shard, in: payload))
    case .sharedPush:
      guard let shard = frame.shard else { throw .contradiction }
      self = .sharedPush(try reader.sharedPush(of: shard, in: payload))
    case .attachmentHeartbeats:
      var beats: [AttachmentHeartbeat] = []
      for _ in 0..<(try reader.count(atMost: WireLimits.attachmentHeartbeats, size: 1)) {
        beats.append(try reader.value())
      }
      self = .attachmentHeartbeats(beats)
    case .gossipRequest:
      self = .gossipRequest(ticket: try reader.u64(), try reader.blob(of: payload, atMost: WireLimits.gossip))
    case .gossipReply:
      let ticket = try reader.u64()
      let isAnswer = try reader.boolean()
      self = .gossipReply(ticket: ticket, isAnswer ? try reader.blob(of: payload, atMost: WireLimits.gossip) : nil)
    case .formation: self = .formation(try reader.value())
    case .statusRequest:
      self = .statusRequest(ticket: try reader.u64(), try reader.blob(of: payload, atMost: WireLimits.status))
    case .statusReply:
      self = .statusReply(ticket: try reader.u64(), try reader.blob(of: payload, atMost: WireLimits.status))
    case .settings: self = .settings(try reader.value())
    case .shardMap: self = .shardMap(try reader.value())
    case .question: self = .question(try reader.value())
    case .order:
      guard let shard = frame.shard else { throw .contradiction }
      let order = try reader.value(PlacementOrder.self)
      if case .step(let step) = order, step.shard != shard { throw .contradiction }
      self = .order(shard, order)
    }
    guard reader.isAtEnd else { throw .trailingBytes }
  }
}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  fileprivate mutating func blob(of payload: Bytes, atMost limit: Int) throws(WireError) -> Bytes {
    guard remaining <= limit else { throw .tooLong }
    return try rest(of: payload)
  }
}

extension ByteBuffer {
  fileprivate mutating func append(_ ticket: UInt64, _ bytes: Bytes, atMost limit: Int) throws(WireError) {
    guard bytes.count <= limit else { throw .tooLong }
    append(littleEndian: ticket)
    append(bytes)
  }
}
