internal import Core
internal import Journal
internal import Raft
internal import Replica

// u8 part, then
//   1 raft            u32 incarnation, the message as Raft encodes it
//   2 repair request  u64 incident
//   3 repair begin    u64 term   u64 incident   u64 last
//   4 repair missing  u64 term   u64 up to   u32 incarnation
//   5 disk full       u8 level   u64 size of the log
//   6 start over      u64 term

private enum Part: UInt8 {
  case raft = 1
  case ask = 2
  case begin = 3
  case missing = 4
  case diskFull = 5
  case startOver = 6
}

extension ReplicaMessage {
  func encode(into buffer: inout ByteBuffer) throws(WireError) {
    switch self {
    case .raft(let message, let session):
      // Raft's encoder does not check these limits. Its callers never let entries grow so large.
      switch message {
      case .append(let append) where append.entries.count > RaftLimits.entriesBytes: throw .tooLong
      case .snapshotChunk(let chunk) where chunk.bytes.count > RaftLimits.chunkBytes: throw .tooLong
      default: break
      }
      buffer.append(Part.raft.rawValue)
      buffer.append(littleEndian: session)
      message.encode(into: &buffer)
    case .repair(.diskFull(let level, let logBytes)):
      buffer.append(Part.diskFull.rawValue)
      buffer.append(level.rawValue)
      buffer.append(littleEndian: logBytes)
    case .repair(.startOver(let term)):
      buffer.append(Part.startOver.rawValue)
      buffer.append(littleEndian: term)
    case .repair(.request(let incident)):
      buffer.append(Part.ask.rawValue)
      buffer.append(littleEndian: incident)
    case .repair(.begin(let term, let incident, let last)):
      buffer.append(Part.begin.rawValue)
      buffer.append(littleEndian: term)
      buffer.append(littleEndian: incident)
      buffer.append(last)
    case .repair(.missing(let term, let upTo, let session)):
      buffer.append(Part.missing.rawValue)
      buffer.append(littleEndian: term)
      buffer.append(upTo)
      buffer.append(littleEndian: session)
    }
  }
}

extension FieldReader<WireError> {
  /// Decodes the rest of the message as a Raft message.
  @_lifetime(self: copy self)
  private mutating func raft(in payload: Bytes) throws(WireError) -> RaftMessage {
    let bytes = try rest(of: payload)
    do throws(RaftMessageError) { return try RaftMessage(decoding: bytes) } catch { throw .raft(error) }
  }

  @_lifetime(self: copy self)
  private mutating func term() throws(WireError) -> Term {
    let term = try u64()
    guard term <= RaftLimits.maximumNumber else { throw .outOfBounds }
    return term
  }

  /// `payload` must be the bytes that this reader reads.
  @_lifetime(self: copy self)
  mutating func replicaMessage(in payload: Bytes) throws(WireError) -> ReplicaMessage {
    let number = try u8()
    guard let part = Part(rawValue: number) else { throw .unknownPart(number) }
    switch part {
    case .raft:
      let session = try u32()
      return .raft(try raft(in: payload), incarnation: session)
    case .diskFull:
      guard let level = DiskSpace.Level(rawValue: try u8()) else { throw .outOfBounds }
      return .repair(.diskFull(level, logBytes: try u64()))
    case .startOver: return .repair(.startOver(term: try term()))
    case .ask: return .repair(.request(incident: try u64()))
    case .begin: return .repair(.begin(term: try term(), incident: try u64(), last: try offset()))
    case .missing: return .repair(.missing(term: try term(), upTo: try offset(), incarnation: try u32()))
    }
  }

  /// u32 count, then u16 shard, u8 length and the message as above, each.
  @_lifetime(self: copy self)
  mutating func heartbeats(in payload: Bytes) throws(WireError) -> [ShardHeartbeat] {
    let count = try count(atMost: WireLimits.heartbeats, size: 8)
    var beats: [ShardHeartbeat] = []
    beats.reserveCapacity(count)
    for _ in 0..<count {
      let shard = try shard()
      guard shard.value < WireLimits.shards else { throw .outOfBounds }
      let length = Int(try u8())
      guard length <= WireLimits.heartbeatBytes else { throw .tooLong }
      let bytes = payload.slice(try skip(length))
      var reader = WireReader(bytes.bytes)
      let message = try reader.replicaMessage(in: bytes)
      guard reader.isAtEnd else { throw .trailingBytes }
      guard ShardHeartbeat.canCarry(message) else { throw .contradiction }
      beats.append(ShardHeartbeat(shard: shard, message: message))
    }
    return beats
  }
}

extension ByteBuffer {
  mutating func append(_ beats: [ShardHeartbeat]) throws(WireError) {
    try append(count: beats.count, atMost: WireLimits.heartbeats)
    for beat in beats {
      guard ShardHeartbeat.canCarry(beat.message) else { throw .contradiction }
      guard beat.shard.value < WireLimits.shards else { throw .outOfBounds }
      append(littleEndian: beat.shard.value)
      let length = count
      append(UInt8(0))
      try beat.message.encode(into: &self)
      store(littleEndian: UInt8(count - length - 1), at: length)
    }
  }
}
