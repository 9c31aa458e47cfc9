internal import Core
internal import Feeds

// u8 part, then
//   1 published      u32 count, then u64 ticket, u8 outcome, and either u64 offset and i64 time or an error, each
//   2 read           u64 ticket   u8 1 and an error, or u8 0 and a page:
//                      u64 up to   u64 committed   u8 flags (1 current values, 2 not from the leader, 4 last, 8 more values)   u8 has gap, the gap   records
//   3 history        u64 ticket   u8 is behind   u8 1 and an error, or u8 0, u32 count and the records
//   4 interest       u64 ticket   u64 live from   the closed filters
//   5 answer         u64 ticket   u8 tag of the feature   u8 1 and an error, or u8 0, u32 length and the message
//   6 push           u64 up to   records
//   7 feedEnded      an error
//   8 featurePush    u8 tag   u32 length and the message   records
//   9 featureEnded   u8 tag   an error
//  12 stream         u64 ticket   u8 1 and an error, or u8 0 and a status: see Stream+Coding
//  13 newLeader      u64 node
//  49 owned          u64 ticket   u8 1 and an error, or u8 0 and an `OwnedPage`
// The shard is in the header of the frame. Several pieces are written one after the other and decoded as one.

private enum Part: UInt8 {
  case published = 1
  case read = 2
  case history = 3
  case interest = 4
  case answer = 5
  case push = 6
  case feedEnded = 7
  case featurePush = 8
  case featureEnded = 9
  case stream = 12
  case newLeader = 13
  case owned = 49
}

private enum Outcome: UInt8 {
  case accepted = 1
  case duplicate = 2
  case refused = 3
}

private let isCurrentValues: UInt8 = 1
private let isBehind: UInt8 = 2
private let isLast: UInt8 = 4
private let hasMoreValues: UInt8 = 8

extension ShardReply {
  func encode(into buffer: inout ByteBuffer) throws(WireError) {
    switch self {
    case .published(_, let results):
      buffer.append(Part.published.rawValue)
      try buffer.append(count: results.count, atMost: WireLimits.elements)
      for result in results { buffer.append(result) }
    case .read(let reply):
      buffer.append(Part.read, reply.ticket)
      guard let page = buffer.append(reply.result) else { return }
      try buffer.append(page)
    case .history(let reply):
      buffer.append(Part.history, reply.ticket)
      buffer.append(boolean: reply.isBehind)
      guard let records = buffer.append(reply.result) else { return }
      try buffer.append(count: records.count, atMost: WireLimits.historyRecords)
      for record in records { buffer.append(record) }
    case .interest(let reply):
      buffer.append(Part.interest, reply.ticket)
      buffer.append(reply.liveFrom)
      try buffer.append(reply.closed, atMost: WireLimits.filters)
    case .feature(let reply): try buffer.append(reply)
    case .owned(let reply):
      buffer.append(Part.owned, reply.ticket)
      guard let page = buffer.append(reply.result) else { return }
      try buffer.append(value: page)
    case .push(let push):
      buffer.append(Part.push.rawValue)
      buffer.append(push.upTo)
      for piece in push.pieces { buffer.append(piece) }
    case .feedEnded(_, let refusal):
      buffer.append(Part.feedEnded.rawValue)
      buffer.append(refusal)
    case .newLeader(let leader, _):
      buffer.append(Part.newLeader.rawValue)
      buffer.append(littleEndian: leader.value)
    case .stream(let reply):
      buffer.append(Part.stream, reply.ticket)
      guard let status = buffer.append(reply.result) else { return }
      try buffer.append(status)
    }
  }
}

extension ByteBuffer {
  fileprivate mutating func append(_ part: Part, _ ticket: Ticket) {
    append(part.rawValue)
    append(littleEndian: ticket.value)
  }

  /// Appends a complete error. For a success, this appends only the marker, and returns the value.
  fileprivate mutating func append<Success>(_ result: Result<Success, ShardError>) -> Success? {
    switch result {
    case .success(let success):
      append(UInt8(0))
      return success
    case .failure(let refusal):
      append(UInt8(1))
      append(refusal)
      return nil
    }
  }

  fileprivate mutating func append(_ result: PublishResult) {
    append(littleEndian: result.ticket.value)
    switch result.outcome {
    case .accepted(let offset, let time):
      append(Outcome.accepted.rawValue)
      append(offset)
      append(time)
    case .duplicate(let offset, let time):
      append(Outcome.duplicate.rawValue)
      append(offset)
      append(time)
    case .refused(let refusal):
      append(Outcome.refused.rawValue)
      append(refusal)
    }
  }

  fileprivate mutating func append(_ page: ReadReply.Page) throws(WireError) {
    append(page.upTo)
    append(page.committed)
    let values = (page.isCurrentValues ? isCurrentValues : 0) | (page.hasMoreValues ? hasMoreValues : 0)
    append(values | (page.isBehind ? isBehind : 0) | (page.isLast ? isLast : 0))
    append(boolean: page.gap != nil)
    if let gap = page.gap { try append(value: gap) }
    for piece in page.pieces { append(piece) }
  }

  fileprivate mutating func append(_ reply: FeatureReply) throws(WireError) {
    switch reply.content {
    case .answer(let ticket, let result):
      append(Part.answer, ticket)
      append(reply.feature.value)
      if let message = append(result) { try append(value: message) }
    case .push(let message, let pieces):
      append(Part.featurePush.rawValue)
      append(reply.feature.value)
      try append(value: message)
      for piece in pieces { append(piece) }
    case .ended(let refusal):
      append(Part.featureEnded.rawValue)
      append(reply.feature.value)
      append(refusal)
    }
  }
}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func reply(of shard: ShardID, in payload: Bytes, isBulk: Bool) throws(WireError) -> ShardReply {
    let number = try u8()
    guard let part = Part(rawValue: number) else { throw .unknownPart(number) }
    switch part {
    case .published: return .published(shard, try results())
    case .read:
      let ticket = try ticket()
      return .read(ReadReply(shard: shard, ticket: ticket, result: try boolean() ? .failure(try refusal()) : .success(try page(in: payload))))
    case .history:
      let ticket = try ticket()
      let mayBeBehind = try boolean()
      let result: Result<[Bytes], ShardError> = try boolean() ? .failure(try refusal()) : .success(try records(in: payload))
      return .history(HistoryReply(shard: shard, ticket: ticket, result: result, isBehind: mayBeBehind))
    case .interest:
      return .interest(InterestReply(shard: shard, ticket: try ticket(), liveFrom: try offset(), closed: try filters(atMost: WireLimits.filters)))
    case .answer:
      let (ticket, feature) = (try ticket(), FeatureTag(try u8()))
      let result: Result<FeatureMessage, ShardError> = try boolean() ? .failure(try refusal()) : .success(try value())
      return .feature(FeatureReply(shard: shard, feature: feature, .answer(ticket, result), isBulk: isBulk))
    case .featurePush:
      let (feature, message) = (FeatureTag(try u8()), try value(FeatureMessage.self))
      let records = try rest(of: payload)
      try RecordValidator.validateAll(records, isAscending: true)
      return .feature(FeatureReply(shard: shard, feature: feature, .push(message, pieces: records.isEmpty ? [] : [records]), isBulk: isBulk))
    case .featureEnded: return .feature(FeatureReply(shard: shard, feature: FeatureTag(try u8()), .ended(try refusal())))
    case .owned:
      let ticket = try ticket()
      return .owned(OwnedReply(shard: shard, ticket: ticket, result: try boolean() ? .failure(try refusal()) : .success(try value())))
    case .push:
      let upTo = try offset()
      let records = try rest(of: payload)
      guard try RecordValidator.validateAll(records, isAscending: true) <= upTo else { throw .contradiction }
      return .push(FeedPush(shard: shard, pieces: records.isEmpty ? [] : [records], upTo: upTo))
    case .feedEnded: return .feedEnded(shard, try refusal())
    case .newLeader: return .newLeader(NodeID(try u64()), of: shard)
    case .stream:
      let ticket = try ticket()
      return .stream(StreamReply(shard: shard, ticket: ticket, result: try boolean() ? .failure(try refusal()) : .success(try streamStatus())))
    }
  }

  @_lifetime(self: copy self)
  private mutating func results() throws(WireError) -> [PublishResult] {
    let count = try count(atMost: WireLimits.elements, size: 10)
    var results: [PublishResult] = []
    results.reserveCapacity(count)
    for _ in 0..<count {
      let ticket = try ticket()
      let number = try u8()
      guard let outcome = Outcome(rawValue: number) else { throw .unknownPart(number) }
      switch outcome {
      case .accepted: results.append(PublishResult(ticket: ticket, outcome: .accepted(try offset(), try time())))
      case .duplicate: results.append(PublishResult(ticket: ticket, outcome: .duplicate(try offset(), try time())))
      case .refused: results.append(PublishResult(ticket: ticket, outcome: .refused(try refusal())))
      }
    }
    return results
  }

  @_lifetime(self: copy self)
  private mutating func page(in payload: Bytes) throws(WireError) -> ReadReply.Page {
    let upTo = try offset()
    let committed = try offset()
    let flags = try u8()
    guard flags <= isCurrentValues | isBehind | isLast | hasMoreValues else { throw .unknownPart(flags) }
    let gap = try boolean() ? try value(ReadGap.self) : nil
    let records = try rest(of: payload)
    try RecordValidator.validateAll(records, isAscending: false)
    var page = ReadReply.Page(
      pieces: records.isEmpty ? [] : [records], upTo: upTo, committed: committed, gap: gap, isCurrentValues: flags & isCurrentValues != 0,
      isBehind: flags & isBehind != 0, isLast: flags & isLast != 0)
    page.hasMoreValues = flags & hasMoreValues != 0
    return page
  }

  @_lifetime(self: copy self)
  private mutating func records(in payload: Bytes) throws(WireError) -> [Bytes] {
    let count = try count(atMost: WireLimits.historyRecords, size: RecordLayout.headerSize)
    return try RecordValidator.split(try rest(of: payload), count: count)
  }

}
