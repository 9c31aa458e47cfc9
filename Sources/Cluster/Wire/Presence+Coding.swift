internal import Core
internal import Feeds

// A request is u8 operation, then
//   1 announce  u64 source   u64 sequence   u8 flags (1 begins, 2 completes)   u32 count, then topic, member and owner each;
//               topics to watch; topics to stop watching
//   2 query     filters   u32 limit   u8 has after, its id   u8 counts only
// A reply is u8 kind, then
//   1 receipt   u64 table   u64 sequence   u64 pushes   u8 wants complete state   u32 count, then topic, id and u8 reason of each refusal
//   2 list      u32 count, then topic, u32 number of members and members each; u64 total count   u8 flags (1 truncated, 2 partial)
// A push is u64 table   u64 number   u32 count, then topic, u8 flags (1 begins, 2 completes, 4 partial), members and ids each.
// A member is its id, its data, i64 since, u32 connections. Topics, members and ids are u32 count and the elements; an id and the
// data are u16 length and the text.

private enum Operation: UInt8 {
  case announce = 1
  case query = 2
}

private enum Kind: UInt8 {
  case receipt = 1
  case list = 2
}

private let begins: UInt8 = 1
private let completes: UInt8 = 2
private let isPartOfState: UInt8 = 4
private let isTruncated: UInt8 = 1
private let isPartial: UInt8 = 2

// MARK: Encoding

extension ByteBuffer {
  mutating func append(_ operation: PresenceOperation) throws(WireError) {
    switch operation {
    case .announce(let announcement):
      append(Operation.announce.rawValue)
      append(littleEndian: announcement.source)
      append(littleEndian: announcement.sequence)
      append((announcement.begins ? begins : 0) | (announcement.completes ? completes : 0))
      try append(count: announcement.entries.count, atMost: WireLimits.presence)
      for entry in announcement.entries {
        try append(name: entry.topic.bytes)
        try append(entry.member)
        append(longField: entry.owner.bytes)
      }
      try append(announcement.watch)
      try append(announcement.unwatch)
    case .query(let request):
      append(Operation.query.rawValue)
      try append(request.filters, atMost: WireLimits.filters)
      try append(number: request.limit, atMost: WireLimits.presence)
      append(boolean: request.after != nil)
      if let after = request.after { try append(shortField: after, atMost: WireLimits.presenceID) }
      append(boolean: request.wantsCountOnly)
    }
  }

  mutating func append(_ answer: PresenceReply.Answer) throws(WireError) {
    switch answer {
    case .receipt(let receipt):
      append(Kind.receipt.rawValue)
      append(littleEndian: receipt.table)
      append(littleEndian: receipt.sequence)
      append(littleEndian: receipt.pushes)
      append(boolean: receipt.wantsWhole)
      try append(count: receipt.refused.count, atMost: WireLimits.presence)
      for denial in receipt.refused {
        try append(name: denial.topic.bytes)
        try append(shortField: denial.id, atMost: WireLimits.presenceID)
        append(denial.reason.rawValue)
      }
    case .list(let list):
      append(Kind.list.rawValue)
      try append(count: list.topics.count, atMost: WireLimits.presence)
      for entry in list.topics {
        try append(name: entry.topic.bytes)
        try append(number: entry.count, atMost: Int(UInt32.max))
        try append(entry.members)
      }
      append(littleEndian: UInt64(list.count))
      append((list.isTruncated ? isTruncated : 0) | (list.isPartial ? isPartial : 0))
    }
  }

  mutating func append(_ push: PresencePush) throws(WireError) {
    append(littleEndian: push.table)
    append(littleEndian: push.number)
    try append(count: push.changes.count, atMost: WireLimits.presence)
    for change in push.changes {
      try append(name: change.topic.bytes)
      append((change.begins ? begins : 0) | (change.completes ? completes : 0) | (change.isPartial ? isPartOfState : 0))
      try append(change.joined)
      try append(count: change.left.count, atMost: WireLimits.presence)
      for id in change.left { try append(shortField: id, atMost: WireLimits.presenceID) }
    }
  }

  private mutating func append(_ members: [PresenceMember]) throws(WireError) {
    try append(count: members.count, atMost: WireLimits.presence)
    for member in members { try append(member) }
  }

  private mutating func append(_ member: PresenceMember) throws(WireError) {
    try append(shortField: member.id, atMost: WireLimits.presenceID)
    try append(shortField: member.data, atMost: WireLimits.presenceData)
    append(member.since)
    try append(number: member.connections, atMost: Int(UInt32.max))
  }

  private mutating func append(_ topics: [Topic]) throws(WireError) {
    try append(count: topics.count, atMost: WireLimits.presence)
    for topic in topics { try append(name: topic.bytes) }
  }

  private mutating func append(shortField bytes: Bytes, atMost limit: Int) throws(WireError) {
    guard bytes.count <= limit else { throw .tooLong }
    append(littleEndian: UInt16(bytes.count))
    append(bytes)
  }
}

// MARK: Decoding

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func presenceOperation() throws(WireError) -> PresenceOperation {
    let number = try u8()
    guard let operation = Operation(rawValue: number) else { throw .unknownPart(number) }
    switch operation {
    case .announce:
      var announcement = PresenceAnnouncement(source: try u64(), sequence: try u64())
      let flags = try flags(begins | completes)
      announcement.begins = flags & begins != 0
      announcement.completes = flags & completes != 0
      let count = try count(atMost: WireLimits.presence, size: 19)
      announcement.entries.reserveCapacity(count)
      for _ in 0..<count {
        let (topic, member) = (try topic(), try member())
        guard let owner = try itemOwner() else { throw .malformedText }
        announcement.entries.append(PresenceEntry(topic: topic, member: member, owner: owner))
      }
      announcement.watch = try topics()
      announcement.unwatch = try topics()
      return .announce(announcement)
    case .query:
      let filters = try filters(atMost: WireLimits.filters)
      let limit = try self.number(atMost: WireLimits.presence)
      let after = try boolean() ? try shortField(atMost: WireLimits.presenceID) : nil
      return .query(PresenceListRequest(filters: filters, limit: limit, after: after, wantsCountOnly: try boolean()))
    }
  }

  @_lifetime(self: copy self)
  mutating func presenceAnswer() throws(WireError) -> PresenceReply.Answer {
    let number = try u8()
    guard let kind = Kind(rawValue: number) else { throw .unknownPart(number) }
    switch kind {
    case .receipt:
      var receipt = PresenceReceipt(table: try u64(), sequence: try u64(), pushes: try u64(), wantsWhole: try boolean())
      let count = try count(atMost: WireLimits.presence, size: 6)
      receipt.refused.reserveCapacity(count)
      for _ in 0..<count {
        let topic = try topic()
        let id = try shortField(atMost: WireLimits.presenceID)
        let reason = try u8()
        guard let reason = PresenceRejection.Reason(rawValue: reason) else { throw .unknownPart(reason) }
        receipt.refused.append(PresenceRejection(topic: topic, id: id, reason: reason))
      }
      return .receipt(receipt)
    case .list:
      let count = try count(atMost: WireLimits.presence, size: 11)
      var list = PresenceList(topics: [], count: 0)
      list.topics.reserveCapacity(count)
      for _ in 0..<count {
        let topic = try topic()
        list.topics.append(PresenceList.Entry(topic: topic, count: try self.number(atMost: Int(UInt32.max)), members: try members()))
      }
      let all = try u64()
      guard all <= UInt64(Int32.max) else { throw .outOfBounds }
      list.count = Int(all)
      let flags = try flags(isTruncated | isPartial)
      list.isTruncated = flags & isTruncated != 0
      list.isPartial = flags & isPartial != 0
      return .list(list)
    }
  }

  @_lifetime(self: copy self)
  mutating func presencePush(of shard: ShardID) throws(WireError) -> PresencePush {
    var push = PresencePush(shard: shard, table: try u64(), number: try u64(), changes: [])
    let count = try count(atMost: WireLimits.presence, size: 12)
    push.changes.reserveCapacity(count)
    for _ in 0..<count {
      var change = PresenceChange(topic: try topic())
      let flags = try flags(begins | completes | isPartOfState)
      change.begins = flags & begins != 0
      change.completes = flags & completes != 0
      change.isPartial = flags & isPartOfState != 0
      change.joined = try members()
      let left = try self.count(atMost: WireLimits.presence, size: 2)
      change.left.reserveCapacity(left)
      for _ in 0..<left { change.left.append(try shortField(atMost: WireLimits.presenceID)) }
      push.changes.append(change)
    }
    return push
  }

  @_lifetime(self: copy self)
  private mutating func flags(_ known: UInt8) throws(WireError) -> UInt8 {
    let flags = try u8()
    guard flags & ~known == 0 else { throw .unknownPart(flags) }
    return flags
  }

  @_lifetime(self: copy self)
  private mutating func members() throws(WireError) -> [PresenceMember] {
    let count = try count(atMost: WireLimits.presence, size: 16)
    var members: [PresenceMember] = []
    members.reserveCapacity(count)
    for _ in 0..<count { members.append(try member()) }
    return members
  }

  @_lifetime(self: copy self)
  private mutating func member() throws(WireError) -> PresenceMember {
    let id = try shortField(atMost: WireLimits.presenceID)
    let data = try shortField(atMost: WireLimits.presenceData)
    let since = try time()
    return PresenceMember(id: id, data: data, since: since, connections: try number(atMost: Int(UInt32.max)))
  }

  @_lifetime(self: copy self)
  private mutating func topics() throws(WireError) -> [Topic] {
    let count = try count(atMost: WireLimits.presence, size: 3)
    var topics: [Topic] = []
    topics.reserveCapacity(count)
    for _ in 0..<count { topics.append(try topic()) }
    return topics
  }

  /// A text. It is copied, because it outlives the message.
  @_lifetime(self: copy self)
  private mutating func shortField(atMost limit: Int) throws(WireError) -> Bytes {
    let length = Int(try u16())
    guard length <= limit else { throw .tooLong }
    let range = try skip(length)
    guard text(range) != nil else { throw .malformedText }
    return Bytes(copying: bytes.extracting(range))
  }
}
