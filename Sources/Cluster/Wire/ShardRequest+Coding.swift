public import Core
public import ShardAPI

// A request is u32 edge, u16 epoch and u8 part, then u64 ticket and the operation, or unstored records, or a batch. A
// batch is coded by hand:
//   u64 attempt, u64 predecessor, u32 count,
//   then u8 flags (1 wants answer, 2 condition, 4 continues request, 8 from server, 16 predecessor,
//   32 expects value), u64 ticket, and if there is one, u64 expected head and u16 length with the predecessor's key, each; records

private enum RequestPart: UInt8 {
  case other = 0
  case publish = 1
  case unstored = 2
}

private let wantsAnswer: UInt8 = 1
private let hasCondition: UInt8 = 2
private let continuesRequest: UInt8 = 4
private let isFromServer: UInt8 = 8
private let hasPredecessor: UInt8 = 16
private let expectsValue: UInt8 = 32

extension ShardRequest {
  func encode(into buffer: inout ByteBuffer) throws(WireError) {
    buffer.append(littleEndian: edge.value)
    buffer.append(littleEndian: epoch.value)
    if case .publish(let batch) = operation {
      buffer.append(RequestPart.publish.rawValue)
      buffer.append(littleEndian: attempt.number)
      buffer.append(littleEndian: attempt.predecessor)
      return try buffer.append(batch)
    }
    if case .unstored(let records) = operation {
      buffer.append(RequestPart.unstored.rawValue)
      return buffer.append(records)
    }
    buffer.append(RequestPart.other.rawValue)
    buffer.append(littleEndian: ticket.value)
    buffer.append(littleEndian: account.value)
    try buffer.append(value: operation)
  }
}

extension ShardRequest.Operation: Coded {
  public static let blanks: [Self] = [
    .read(ReadRequest(filters: [], start: .blank, maximumBytes: 0)),
    .history(HistoryRequest(topic: .blank, before: nil, limit: 0)),
    .interest(InterestChange(add: [], remove: [])), .owned(.blank),
    .feature(FeatureRequest(feature: .blank, message: .blank)), .awaitsEndOfEpoch, .withdrawal,
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .read(let read):
      c.kind(0, .read(c.fields(of: read)))
    case .history(let history): c.kind(1, .history(c.fields(of: history)))
    case .interest(let change): c.kind(2, .interest(c.fields(of: change)))
    case .owned(let operation): c.kind(3, .owned(c.value(operation)))
    case .feature(let request):
      c.kind(
        4,
        .feature(
          FeatureRequest(
            feature: c.value(request.feature), message: c.value(request.message), isBulk: c.flag(request.isBulk),
            stamp: c.optional(request.stamp))))
    case .awaitsEndOfEpoch: c.kind(5, self)
    case .withdrawal: c.kind(6, self)
    case .publish, .unstored: preconditionFailure("records have their own encoder")
    }
  }
}

extension ReadStart: Coded {
  public static let blanks: [Self] = [
    .after(.zero), .latest, .earliest, .topics(after: .zero), .time(.blank), .last(0), .current,
    .values(after: .zero, upTo: .zero),
    .state(at: .zero, position: 0), .expiry, .entries(after: .zero),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .after(let offset): c.kind(0, .after(c.clientOffset(offset)))
    case .latest: c.kind(1, self)
    case .earliest: c.kind(2, self)
    case .topics(let offset): c.kind(3, .topics(after: c.clientOffset(offset)))
    case .time(let time): c.kind(4, .time(c.value(time)))
    case .last(let count): c.kind(5, .last(c.number(count, atMost: WireLimits.historyRecords)))
    case .current: c.kind(6, self)
    case .values(let after, let upTo): c.kind(7, .values(after: c.clientOffset(after), upTo: c.clientOffset(upTo)))
    case .state(let offset, let position): c.kind(8, .state(at: c.clientOffset(offset), position: c.number(position)))
    case .expiry: c.kind(9, self)
    case .entries(let offset): c.kind(10, .entries(after: c.clientOffset(offset)))
    }
  }
}

extension BackwardProgress: Coded {
  public static let blanks = [Self()]

  public func coded(by c: Coder) -> Self {
    var progress = Self()
    progress.pages = c.number(pages)
    progress.records = c.number(records, atMost: WireLimits.historyRecords)
    progress.bytes = c.number(bytes, atMost: WireLimits.pageBytes + WireLimits.frame)
    progress.before = c.clientOffset(before)
    progress.steps = c.list(steps, atMost: WireLimits.historyRecords, blank: Step(offset: .zero, remaining: 0)) {
      Step(offset: c.value($0.offset), remaining: c.number($0.remaining, atMost: WireLimits.historyRecords))
    }
    return progress
  }
}

extension Coder {
  /// It is not checked, because a client can send any value.
  func clientOffset(_ offset: Offset) -> Offset { Offset(number(offset.value)) }
  func filters(_ filters: [Filter]) -> [Filter] { list(filters, atMost: WireLimits.filters) }

  fileprivate func fields(of change: InterestChange) -> InterestChange {
    var coded = InterestChange(
      add: filters(change.add), remove: filters(change.remove), restarts: flag(change.restarts),
      seen: value(change.seen))
    coded.pausesPushes = flag(change.pausesPushes)
    return coded
  }

  fileprivate func fields(of read: ReadRequest) -> ReadRequest {
    var request = ReadRequest(
      filters: list(read.filters, atMost: WireLimits.elements), start: value(read.start),
      maximumBytes: number(read.maximumBytes, atMost: WireLimits.pageBytes), known: clientOffset(read.known))
    request.progress = optional(read.progress)
    request.wantsDeletions = flag(read.wantsDeletions)
    return request
  }

  fileprivate func fields(of history: HistoryRequest) -> HistoryRequest {
    var request = HistoryRequest(
      topic: value(history.topic), before: optional(history.before, blank: .zero, clientOffset),
      limit: number(history.limit, atMost: WireLimits.historyRecords))
    request.progress = optional(history.progress)
    return request
  }
}

extension ByteBuffer {
  fileprivate mutating func append(_ batch: PublishBatch) throws(WireError) {
    try append(count: batch.entries.count, atMost: WireLimits.publishes)
    guard PublishBatch.isWithinLimit(bytes: batch.records.count, records: batch.entries.count) else { throw .tooLong }
    for entry in batch.entries {
      let condition: UInt8 = (entry.expectedHead != nil ? hasCondition : 0) | (entry.expectsValue ? expectsValue : 0)
      append(
        (entry.wantsAnswer ? wantsAnswer : 0) | condition
          | (entry.continuesRequest ? continuesRequest : 0) | (entry.isFromServer ? isFromServer : 0)
          | (entry.predecessor != nil ? hasPredecessor : 0))
      append(littleEndian: entry.ticket.value)
      if let head = entry.expectedHead { append(head) }
      if let predecessor = entry.predecessor {
        let key = batch.predecessorKeys[Int(predecessor)]
        guard let length = UInt16(exactly: key.count) else { throw .tooLong }
        append(littleEndian: length)
        append(key)
      }
    }
    batch.records.withBytes { append($0) }
  }
}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func edge() throws(WireError) -> EdgeLoopID { EdgeLoopID(try u32()) }

  @_lifetime(self: copy self)
  mutating func ticket() throws(WireError) -> Ticket { Ticket(try u64()) }

  @_lifetime(self: copy self)
  mutating func request(in payload: Bytes) throws(WireError) -> ShardRequest {
    let edge = try edge()
    let epoch = Epoch(try u16())
    var request = try request(of: edge, in: payload)
    request.epoch = epoch
    return request
  }

  @_lifetime(self: copy self)
  private mutating func request(of edge: EdgeLoopID, in payload: Bytes) throws(WireError) -> ShardRequest {
    let number = try u8()
    switch RequestPart(rawValue: number) {
    case .publish:
      let attempt = BatchAttempt(number: try u64(), predecessor: try u64())
      var request = ShardRequest.publish(try batch(in: payload), from: edge)
      request.attempt = attempt
      return request
    case .unstored:
      return ShardRequest(
        edge: edge, ticket: .none, .unstored(try RecordValidator.validateUnstored(try rest(of: payload))))
    case .other: return ShardRequest(edge: edge, ticket: try ticket(), account: AccountID(try u32()), try value())
    case nil: throw .unknownPart(number)
    }
  }

  /// The unstamped records are copied in one step, because the shard's leader writes stamps into them.
  @_lifetime(self: copy self)
  private mutating func batch(in payload: Bytes) throws(WireError) -> PublishBatch {
    let count = try count(atMost: WireLimits.publishes, size: 9 + RecordLayout.headerSize)
    let batch = PublishBatch()
    var entries: [PublishEntry] = []
    entries.reserveCapacity(count)
    for _ in 0..<count {
      let flags = try u8()
      guard flags <= wantsAnswer | hasCondition | continuesRequest | isFromServer | hasPredecessor | expectsValue else {
        throw .unknownPart(flags)
      }
      let ticket = try ticket()
      let head = flags & hasCondition != 0 ? try clientOffset() : nil
      entries.append(
        PublishEntry(
          ticket: ticket, length: 0, expectedHead: head, wantsAnswer: flags & wantsAnswer != 0,
          continuesRequest: flags & continuesRequest != 0, isFromServer: flags & isFromServer != 0))
      entries[entries.count - 1].expectsValue = flags & expectsValue != 0
      guard flags & hasPredecessor != 0 else { continue }
      guard batch.predecessorKeys.count < UInt16.max else { throw .tooLong }
      let key = try skip(Int(try u16()))
      entries[entries.count - 1].predecessor = batch.addPredecessor(Bytes(copying: payload.bytes.extracting(key)))
    }
    let drafts = try rest(of: payload)
    guard PublishBatch.isWithinLimit(bytes: drafts.count, records: count) else { throw .tooLong }
    let memory = drafts.bytes
    var at = 0
    for index in entries.indices {
      entries[index].length = try RecordValidator.validateDraft(memory.extracting(at..<memory.byteCount))
      at += entries[index].length
    }
    guard at == memory.byteCount else { throw .trailingBytes }
    batch.records = ByteBuffer(capacity: drafts.count)
    batch.records.append(drafts)
    batch.entries = entries
    return batch
  }
}
