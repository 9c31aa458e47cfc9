public import Core
public import ShardAPI

// u8 part, then
//   1 published   u32 count, then u64 ticket, u8 outcome, and either u64 offset and i64 time or an error, each
//   2 push        u64 up to   u64 expired up to   records
//   3 other       a `ReplyHead`   records
//   4 unstored    u64 up to   records
// All but the third are the hot path, and are coded by hand. Several pieces of records are written one after the other
// and decoded as one.

private enum ReplyPart: UInt8 {
  case published = 1
  case push = 2
  case other = 3
  case unstored = 4
}

private enum Outcome: UInt8 {
  case accepted = 1
  case duplicate = 2
  case refused = 3
}

/// A reply without its records. Its shard is in the header of the frame.
private struct ReplyHead: Coded {
  static let blanks = [
    .read(ReadReply(shard: .blank, ticket: .none, result: .failure(.blank))),
    .history(HistoryReply(shard: .blank, ticket: .none, result: .failure(.blank))),
    .interest(InterestReply(shard: .blank, ticket: .none, liveFrom: .zero)), .feedEnded(.blank, .blank),
    .newLeader(.blank, of: .blank),
    .owned(OwnedReply(shard: .blank, ticket: .none, result: .failure(.blank))),
    .feature(FeatureReply(shard: .blank, feature: .blank, .blank)), .unstoredAnswer(.blank, nil),
    .epochEnded(.blank, .blank), .returned(.blank, ReturnedBatch(attempt: 0, missingAfter: 0)),
  ].map(ReplyHead.init)

  let reply: ShardReply

  func coded(by c: Coder) -> ReplyHead { ReplyHead(reply: codedReply(by: c)) }

  private func codedReply(by c: Coder) -> ShardReply {
    func ticket(_ ticket: Ticket) -> Ticket { Ticket(c.number(ticket.value)) }
    func fields(of reply: ReadReply) -> ReadReply {
      var coded = ReadReply(
        shard: .blank, ticket: ticket(reply.ticket), result: c.result(reply.result, blank: .blank, c.value))
      coded.progress = c.optional(reply.progress)
      return coded
    }
    func fields(of reply: HistoryReply) -> HistoryReply {
      if case .success(let records) = reply.result {
        c.require(records.count <= WireLimits.historyRecords, .tooMany(limit: WireLimits.historyRecords))
      }
      var coded = HistoryReply(
        shard: .blank, ticket: ticket(reply.ticket), result: c.result(reply.result, blank: []) { $0 },
        isBehind: c.flag(reply.isBehind))
      coded.progress = c.optional(reply.progress)
      return coded
    }
    switch reply {
    case .read(let reply): return c.kind(0, .read(fields(of: reply)))
    case .history(let reply): return c.kind(1, .history(fields(of: reply)))
    case .interest(let reply):
      return c.kind(
        2,
        .interest(
          InterestReply(
            shard: .blank, ticket: ticket(reply.ticket), liveFrom: c.value(reply.liveFrom),
            closed: c.filters(reply.closed))))
    case .feedEnded(_, let refusal): return c.kind(3, .feedEnded(.blank, c.value(refusal)))
    case .newLeader(let leader, _): return c.kind(4, .newLeader(c.value(leader), of: .blank))
    case .owned(let reply):
      return c.kind(
        5,
        .owned(
          OwnedReply(
            shard: .blank, ticket: ticket(reply.ticket), result: c.result(reply.result, blank: .blank, c.value))))
    case .feature(let reply):
      return c.kind(
        6,
        .feature(
          FeatureReply(
            shard: .blank, feature: c.value(reply.feature), c.value(reply.content), isBulk: c.flag(reply.isBulk),
            stamp: c.optional(reply.stamp))))
    case .unstoredAnswer(_, let refusal): return c.kind(7, .unstoredAnswer(.blank, c.optional(refusal)))
    case .epochEnded(_, let end): return c.kind(8, .epochEnded(.blank, c.value(end)))
    case .returned(_, let batch):
      return c.kind(
        9,
        .returned(.blank, ReturnedBatch(attempt: c.number(batch.attempt), missingAfter: c.number(batch.missingAfter))))
    case .published, .push, .unstored: preconditionFailure("the hot path has its own encoder")
    }
  }

  var pieces: [Bytes] {
    switch reply {
    case .read(let reply): if case .success(let page) = reply.result { page.pieces } else { [] }
    case .history(let reply): if case .success(let records) = reply.result { records } else { [] }
    case .feature(let reply): if case .push(_, let pieces) = reply.content { pieces } else { [] }
    default: []
    }
  }

  /// The whole reply. `records` are the bytes after the head.
  func reply(of shard: ShardID, records: Bytes) throws(WireError) -> ShardReply {
    var rest = records
    func pieces(isAscending: Bool) throws(WireError) -> [Bytes] {
      try RecordValidator.validateAll(records, isAscending: isAscending)
      rest = Bytes()
      return records.isEmpty ? [] : [records]
    }
    let whole: ShardReply
    switch reply {
    case .read(var reply):
      if case .success(var page) = reply.result {
        page.pieces = try pieces(isAscending: false)
        reply.result = .success(page)
      }
      reply.shard = shard
      whole = .read(reply)
    case .history(var reply):
      if case .success = reply.result {
        reply.result = .success(try RecordValidator.split(records))
        rest = Bytes()
      }
      reply.shard = shard
      whole = .history(reply)
    case .feature(var reply):
      if case .push(let message, _) = reply.content {
        reply.content = .push(message, pieces: try pieces(isAscending: true))
      }
      reply.shard = shard
      whole = .feature(reply)
    case .interest(let reply):
      whole = .interest(
        InterestReply(shard: shard, ticket: reply.ticket, liveFrom: reply.liveFrom, closed: reply.closed))
    case .feedEnded(_, let refusal): whole = .feedEnded(shard, refusal)
    case .newLeader(let leader, _): whole = .newLeader(leader, of: shard)
    case .owned(let reply): whole = .owned(OwnedReply(shard: shard, ticket: reply.ticket, result: reply.result))
    case .unstoredAnswer(_, let refusal): whole = .unstoredAnswer(shard, refusal)
    case .epochEnded(_, let end): whole = .epochEnded(shard, end)
    case .returned(_, let batch): whole = .returned(shard, batch)
    case .published, .push, .unstored: preconditionFailure("the hot path has its own decoder")
    }
    guard rest.isEmpty else { throw .trailingBytes }
    return whole
  }
}

/// Without its pieces.
extension ReadReply.Page: Coded {
  public static let blanks = [Self(pieces: [], upTo: .zero, committed: .zero)]

  public func coded(by c: Coder) -> Self {
    var page = Self(
      pieces: pieces, upTo: c.value(upTo), committed: c.value(committed), gap: c.optional(gap),
      isCurrentValues: c.flag(isCurrentValues), isBehind: c.flag(isBehind), isLast: c.flag(isLast))
    page.hasMoreValues = c.flag(hasMoreValues)
    page.hidesChange = c.flag(hidesChange)
    page.head = c.value(head)
    page.known = c.optional(known)
    page.isTruncated = c.flag(isTruncated)
    return page
  }
}

/// Without its pieces.
extension FeatureReply.Content: Coded {
  public static let blanks: [Self] = [.answer(.none, .success(.blank)), .push(.blank, pieces: [])]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .answer(let ticket, let result):
      c.kind(0, .answer(Ticket(c.number(ticket.value)), c.result(result, blank: .blank, c.value)))
    case .push(let message, let pieces): c.kind(1, .push(c.value(message), pieces: pieces))
    }
  }
}

extension ShardReply {
  func encode(into buffer: inout ByteBuffer) throws(WireError) {
    switch self {
    case .published(_, let results):
      buffer.append(ReplyPart.published.rawValue)
      try buffer.append(count: results.count, atMost: WireLimits.elements)
      for result in results { try buffer.append(result) }
    case .push(let push):
      buffer.append(ReplyPart.push.rawValue)
      buffer.append(push.upTo)
      buffer.append(push.expiredUpTo)
      for piece in push.pieces { buffer.append(piece) }
    case .unstored(let push):
      buffer.append(ReplyPart.unstored.rawValue)
      buffer.append(push.upTo)
      for piece in push.pieces { buffer.append(piece) }
    default:
      let head = ReplyHead(reply: self)
      buffer.append(ReplyPart.other.rawValue)
      try buffer.append(value: head)
      for piece in head.pieces { buffer.append(piece) }
    }
  }
}

extension ByteBuffer {
  fileprivate mutating func append(_ result: PublishResult) throws(WireError) {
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
      try append(value: refusal)
    }
  }
}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func reply(of shard: ShardID, in payload: Bytes) throws(WireError) -> ShardReply {
    let number = try u8()
    switch ReplyPart(rawValue: number) {
    case .published: return .published(shard, try results())
    case .push:
      let upTo = try offset()
      let expired = try offset()
      let records = try rest(of: payload)
      guard max(expired, try RecordValidator.validateAll(records, isAscending: true)) <= upTo else {
        throw .contradiction
      }
      return .push(FeedPush(shard: shard, pieces: records.isEmpty ? [] : [records], upTo: upTo, expiredUpTo: expired))
    case .unstored:
      let upTo = try offset()
      return .unstored(
        FeedPush(shard: shard, pieces: [try RecordValidator.validateUnstored(try rest(of: payload))], upTo: upTo))
    case .other: return try value(ReplyHead.self).reply(of: shard, records: try rest(of: payload))
    case nil: throw .unknownPart(number)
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
      case .refused: results.append(PublishResult(ticket: ticket, outcome: .refused(try value())))
      }
    }
    return results
  }
}
