internal import Core
internal import Feeds

// u8 part, u32 edge, then
//   1 publish   u32 count, then u8 flags (1 wants answer, 2 condition, 4 continues request), u64 ticket, and u64 expected head if there is one, each; records
//   2 read      u64 ticket   u8 start, its value   u32 bytes   filters
//   3 history   u64 ticket   topic   u8 has before, u64 before   u32 limit
//   4 interest  u64 ticket   filters to add   filters to remove   u8 restarts   u64 seen
//   5 feature   u64 ticket   u8 tag   u32 length and the message
//   8 stream    u64 ticket   topic
//  49 owned     u64 ticket   an `OwnedOperation`
// Filters are u32 count, then u16 length and the text each.

private enum Part: UInt8 {
  case publish = 1
  case read = 2
  case history = 3
  case interest = 4
  case feature = 5
  case stream = 8
  case owned = 49
}

private enum Start: UInt8 {
  case after = 1
  case latest = 2
  case earliest = 3
  case topics = 32
  case time = 4
  case last = 5
  case current = 6
  case values = 7
  case state = 33
}

private let wantsAnswer: UInt8 = 1
private let hasCondition: UInt8 = 2
private let continuesRequest: UInt8 = 4

extension ShardRequest {
  func encode(into buffer: inout ByteBuffer) throws(WireError) {
    buffer.append(part.rawValue)
    buffer.append(littleEndian: edge.value)
    if case .publish(let batch) = operation { return try buffer.append(batch) }
    buffer.append(littleEndian: ticket.value)
    switch operation {
    case .publish: break
    case .read(let request):
      try buffer.append(request.start)
      try buffer.append(number: request.maximumBytes, atMost: WireLimits.pageBytes)
      try buffer.append(request.filters, atMost: WireLimits.elements)
    case .history(let request):
      try buffer.append(name: request.topic.bytes)
      buffer.append(boolean: request.before != nil)
      if let before = request.before { buffer.append(before) }
      try buffer.append(number: request.limit, atMost: WireLimits.historyRecords)
    case .interest(let change):
      try buffer.append(change.add, atMost: WireLimits.filters)
      try buffer.append(change.remove, atMost: WireLimits.filters)
      buffer.append(boolean: change.restarts)
      buffer.append(change.seen)
    case .feature(let request):
      buffer.append(request.feature.value)
      try buffer.append(value: request.message)
    case .owned(let operation): try buffer.append(value: operation)
    case .stream(let topic): try buffer.append(name: topic.bytes)
    }
  }

  private var part: Part {
    switch operation {
    case .publish: .publish
    case .read: .read
    case .history: .history
    case .interest: .interest
    case .feature: .feature
    case .owned: .owned
    case .stream: .stream
    }
  }
}

extension ByteBuffer {
  fileprivate mutating func append(_ batch: PublishBatch) throws(WireError) {
    try append(count: batch.entries.count, atMost: WireLimits.publishes)
    guard PublishBatch.isWithinLimit(bytes: batch.records.count, records: batch.entries.count) else { throw .tooLong }
    for entry in batch.entries {
      append(
        (entry.wantsAnswer ? wantsAnswer : 0) | (entry.expectedHead != nil ? hasCondition : 0) | (entry.continuesRequest ? continuesRequest : 0))
      append(littleEndian: entry.ticket.value)
      if let head = entry.expectedHead { append(head) }
    }
    batch.records.withUnsafeBytes { append($0) }
  }

  fileprivate mutating func append(_ start: ReadStart) throws(WireError) {
    switch start {
    case .after(let offset):
      append(Start.after.rawValue)
      append(offset)
    case .latest: append(Start.latest.rawValue)
    case .earliest: append(Start.earliest.rawValue)
    case .topics(let offset):
      append(Start.topics.rawValue)
      append(offset)
    case .time(let time):
      append(Start.time.rawValue)
      append(time)
    case .last(let count):
      append(Start.last.rawValue)
      try append(number: count, atMost: WireLimits.historyRecords)
    case .current: append(Start.current.rawValue)
    case .values(let after, let upTo):
      append(Start.values.rawValue)
      append(after)
      append(upTo)
    case .state(let offset, let position):
      append(Start.state.rawValue)
      append(offset)
      append(littleEndian: position)
    }
  }

}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func edge() throws(WireError) -> EdgeReactorID { EdgeReactorID(try u32()) }

  @_lifetime(self: copy self)
  mutating func ticket() throws(WireError) -> Ticket { Ticket(try u64()) }

  @_lifetime(self: copy self)
  mutating func request(in payload: Bytes, isBulk: Bool) throws(WireError) -> ShardRequest {
    let number = try u8()
    guard let part = Part(rawValue: number) else { throw .unknownPart(number) }
    let edge = try edge()
    if part == .publish { return .publish(try batch(in: payload), from: edge) }
    return ShardRequest(edge: edge, ticket: try ticket(), try operation(part, isBulk: isBulk))
  }

  @_lifetime(self: copy self)
  private mutating func operation(_ part: Part, isBulk: Bool) throws(WireError) -> ShardRequest.Operation {
    switch part {
    case .publish: throw .unknownPart(part.rawValue)
    case .read:
      let start = try start()
      let maximumBytes = try self.number(atMost: WireLimits.pageBytes)
      let filters = try filters(atMost: WireLimits.elements)
      return .read(ReadRequest(filters: filters, start: start, maximumBytes: maximumBytes))
    case .history:
      let topic = try topic()
      let before = try boolean() ? try clientOffset() : nil
      return .history(HistoryRequest(topic: topic, before: before, limit: try self.number(atMost: WireLimits.historyRecords)))
    case .interest:
      let add = try filters(atMost: WireLimits.filters)
      let remove = try filters(atMost: WireLimits.filters)
      let restarts = try boolean()
      return .interest(InterestChange(add: add, remove: remove, restarts: restarts, seen: try offset()))
    case .feature: return .feature(FeatureRequest(feature: FeatureTag(try u8()), message: try value(), isBulk: isBulk))
    case .owned: return .owned(try value())
    case .stream: return .stream(try topic())
    }
  }

  /// The unstamped records are copied in one step, because the shard's leader writes stamps into them.
  @_lifetime(self: copy self)
  private mutating func batch(in payload: Bytes) throws(WireError) -> PublishBatch {
    let count = try count(atMost: WireLimits.publishes, size: 9 + RecordLayout.headerSize)
    var entries: [PublishEntry] = []
    entries.reserveCapacity(count)
    for _ in 0..<count {
      let flags = try u8()
      guard flags <= wantsAnswer | hasCondition | continuesRequest else { throw .unknownPart(flags) }
      let ticket = try ticket()
      let head = flags & hasCondition != 0 ? try clientOffset() : nil
      entries.append(
        PublishEntry(
          ticket: ticket, length: 0, expectedHead: head, wantsAnswer: flags & wantsAnswer != 0, continuesRequest: flags & continuesRequest != 0))
    }
    let drafts = try rest(of: payload)
    guard PublishBatch.isWithinLimit(bytes: drafts.count, records: count) else { throw .tooLong }
    try drafts.withUnsafeBytes { memory throws(WireError) in
      var at = 0
      for index in entries.indices {
        entries[index].length = try RecordValidator.validateDraft(UnsafeRawBufferPointer(rebasing: memory[at...]))
        at += entries[index].length
      }
      guard at == memory.count else { throw .trailingBytes }
    }
    let batch = PublishBatch(capacity: drafts.count)
    batch.records.append(drafts)
    batch.entries = entries
    return batch
  }

  @_lifetime(self: copy self)
  private mutating func start() throws(WireError) -> ReadStart {
    let number = try u8()
    guard let start = Start(rawValue: number) else { throw .unknownPart(number) }
    switch start {
    case .after: return .after(try clientOffset())
    case .latest: return .latest
    case .earliest: return .earliest
    case .topics: return .topics(after: try clientOffset())
    case .time: return .time(try time())
    case .last: return .last(try self.number(atMost: WireLimits.historyRecords))
    case .current: return .current
    case .values: return .values(after: try clientOffset(), upTo: try clientOffset())
    case .state: return .state(at: try clientOffset(), position: try u64())
    }
  }

}
