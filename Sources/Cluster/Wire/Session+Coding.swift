internal import Core
internal import Feeds

// A request is u8 operation, then
//   1 change     as in the log: see Feeds
//   2 heartbeat  owner
//   3 claim      owner   u32 count, then u16 length, the client's identifier and u64 epoch each
// A reply is u8 kind, then
//   1 opened     u64 epoch   u64 identity   u8 flags (1 stored, 2 exact); if stored, subscriptions and progress, each u32 length and bytes
//   2 done
//   3 heartbeat  u64 term
//   4 lost       u32 count, then a claim each
// A notice is u8 kind, then
//   1 takenOver  claim
//   2 willDue    u64 number   u32 length and the record

private enum Operation: UInt8 {
  case change = 1
  case heartbeat = 2
  case claim = 3
}

private enum Kind: UInt8 {
  case opened = 1
  case done = 2
  case heartbeat = 3
  case lost = 4
}

private enum Notice: UInt8 {
  case takenOver = 1
  case willDue = 2
}

private let isKept: UInt8 = 1
private let isExact: UInt8 = 2

// MARK: Encoding

extension ByteBuffer {
  mutating func append(_ operation: SessionOperation) throws(WireError) {
    switch operation {
    case .change(let change):
      append(Operation.change.rawValue)
      append(change)
    case .heartbeat(let owner):
      append(Operation.heartbeat.rawValue)
      append(owner)
    case .claim(let owner, let claims):
      append(Operation.claim.rawValue)
      append(owner)
      try append(claims)
    }
  }

  mutating func append(_ answer: SessionReply.Answer) throws(WireError) {
    switch answer {
    case .opened(let opened):
      append(Kind.opened.rawValue)
      append(littleEndian: opened.epoch)
      append(littleEndian: opened.identity)
      guard let kept = opened.kept else { return append(UInt8(0)) }
      append(isKept | (kept.isExact ? isExact : 0))
      append(longField: kept.subscriptions)
      append(longField: kept.progress)
    case .done: append(Kind.done.rawValue)
    case .heartbeat(let term):
      append(Kind.heartbeat.rawValue)
      append(littleEndian: term)
    case .lost(let claims):
      append(Kind.lost.rawValue)
      try append(claims)
    }
  }

  mutating func append(_ notice: SessionNotice) {
    switch notice {
    case .takenOver(_, let claim):
      append(Notice.takenOver.rawValue)
      append(claim)
    case .willDue(_, let number, let record):
      append(Notice.willDue.rawValue)
      append(littleEndian: number)
      append(longField: record)
    }
  }

  private mutating func append(_ claims: [SessionClaim]) throws(WireError) {
    try append(count: claims.count, atMost: SessionLimits.claimsPerRequest)
    for claim in claims { append(claim) }
  }
}

// MARK: Decoding

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func sessionOperation() throws(WireError) -> SessionOperation {
    let number = try u8()
    switch Operation(rawValue: number) {
    case .change:
      guard let change = try sessionChange() else { throw .contradiction }
      return .change(change)
    case .heartbeat: return .heartbeat(try sessionOwner())
    case .claim: return .claim(try sessionOwner(), try claims())
    case nil: throw .unknownPart(number)
    }
  }

  @_lifetime(self: copy self)
  mutating func sessionAnswer() throws(WireError) -> SessionReply.Answer {
    let number = try u8()
    switch Kind(rawValue: number) {
    case .opened:
      var opened = SessionOpened(epoch: try u64(), identity: try u64(), kept: nil)
      let flags = try u8()
      guard flags <= isKept | isExact, flags != isExact else { throw .unknownPart(flags) }
      if flags & isKept != 0 { opened.kept = SavedSession(subscriptions: try part(), progress: try part(), isExact: flags & isExact != 0) }
      return .opened(opened)
    case .done: return .done
    case .heartbeat: return .heartbeat(term: try u64())
    case .lost: return .lost(try claims())
    case nil: throw .unknownPart(number)
    }
  }

  @_lifetime(self: copy self)
  mutating func sessionNotice(of shard: ShardID) throws(WireError) -> SessionNotice {
    let number = try u8()
    switch Notice(rawValue: number) {
    case .takenOver: return .takenOver(shard, try claim())
    case .willDue:
      let will = try u64()
      guard let record = try longField(atMost: SessionChange.maximumWillLength) else { throw .contradiction }
      return .willDue(shard, number: will, record: record)
    case nil: throw .unknownPart(number)
    }
  }

  @_lifetime(self: copy self)
  private mutating func part() throws(WireError) -> Bytes {
    guard let part = try longField(atMost: SessionChange.maximumPartLength) else { throw .contradiction }
    return part
  }

  @_lifetime(self: copy self)
  private mutating func claim() throws(WireError) -> SessionClaim {
    guard let claim = try sessionClaim() else { throw .contradiction }
    return claim
  }

  @_lifetime(self: copy self)
  private mutating func claims() throws(WireError) -> [SessionClaim] {
    let count = try count(atMost: SessionLimits.claimsPerRequest, size: 10)
    var claims: [SessionClaim] = []
    claims.reserveCapacity(count)
    for _ in 0..<count { claims.append(try claim()) }
    return claims
  }
}
