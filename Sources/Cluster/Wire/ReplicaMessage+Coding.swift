public import Core
public import Raft

// u8 part, then
//   1 raft     u32 incarnation, the message as Raft encodes it
//   2 repair   a `RepairMessage`

private enum ReplicaMessagePart: UInt8 {
  case raft = 1
  case repair = 2
}

extension RepairMessage: Coded {
  public static let blanks: [Self] = [
    .request(incident: 0), .begin(term: 0, incident: 0, last: .zero), .missing(term: 0, upTo: .zero, incarnation: 0),
    .diskFull(.ample, logBytes: 0),
    .startOver(term: 0), .damageFound, .prove(term: 0, round: 0), .proven(term: 0, round: 0),
  ]

  public func coded(by c: Coder) -> Self {
    func checked(_ term: Term) -> Term {
      let term = c.number(term)
      c.require(term <= RaftLimits.maximumNumber, .outOfBounds)
      return term
    }
    return switch self {
    case .request(let incident): c.kind(0, .request(incident: c.number(incident)))
    case .begin(let term, let incident, let last):
      c.kind(1, .begin(term: checked(term), incident: c.number(incident), last: c.value(last)))
    case .missing(let term, let upTo, let number):
      c.kind(2, .missing(term: checked(term), upTo: c.value(upTo), incarnation: c.number(number)))
    case .diskFull(let level, let logBytes): c.kind(3, .diskFull(c.choice(level), logBytes: c.number(logBytes)))
    case .startOver(let term): c.kind(4, .startOver(term: checked(term)))
    case .damageFound: c.kind(5, .damageFound)
    case .prove(let term, let round): c.kind(6, .prove(term: checked(term), round: c.number(round)))
    case .proven(let term, let round): c.kind(7, .proven(term: checked(term), round: c.number(round)))
    }
  }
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
      buffer.append(ReplicaMessagePart.raft.rawValue)
      buffer.append(littleEndian: session)
      message.encode(into: &buffer)
    case .repair(let message):
      buffer.append(ReplicaMessagePart.repair.rawValue)
      try buffer.append(value: message)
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

  /// `payload` must be the bytes that this reader reads.
  @_lifetime(self: copy self)
  mutating func replicaMessage(in payload: Bytes) throws(WireError) -> ReplicaMessage {
    let number = try u8()
    guard let part = ReplicaMessagePart(rawValue: number) else { throw .unknownPart(number) }
    switch part {
    case .raft:
      let session = try u32()
      return .raft(try raft(in: payload), incarnation: session)
    case .repair: return .repair(try value())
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
