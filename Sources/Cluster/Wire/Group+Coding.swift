internal import Core
internal import Feeds

// The binary format of messages between nodes about groups (MQTT shared subscriptions).
//
// A request is, after its edge: u64 ticket   group   u8 operation, then
//   1 join          u64 opening   u32 members   u32 credit   offsets that the members have
//   2 leave         u64 opening   u8 is permanent
//   3 acknowledge   offsets
//   4 release       u64 opening   offsets
//   5 claim         u64 session   offsets
//   6 extendExpiry  u32 seconds
// A reply is u8 content, then
//   1 answer   u64 ticket   u8 1 and an error, or u8 0
//   2 push     group   u64 opening   u8 has gap, the gap   records
//   3 ended    an error
// A group is u16 length and its name, u16 length and its filter. Offsets are u32 count, then u64 each. An opening is the random
// number of a join.

private enum Operation: UInt8 {
  case join = 1
  case leave = 2
  case acknowledge = 3
  case release = 4
  case claim = 5
  case extendExpiry = 6
}

private enum Content: UInt8 {
  case answer = 1
  case push = 2
  case ended = 3
}

extension ByteBuffer {
  mutating func append(_ group: GroupName, _ operation: GroupOperation) throws(WireError) {
    try append(group)
    switch operation {
    case .join(let membership):
      append(Operation.join.rawValue)
      append(littleEndian: membership.opening)
      try append(number: membership.members, atMost: GroupLimits.members)
      try append(number: membership.credit, atMost: GroupLimits.credit)
      try append(membership.holding)
    case .leave(let opening, let isPermanent):
      append(Operation.leave.rawValue)
      append(littleEndian: opening)
      append(boolean: isPermanent)
    case .acknowledge(let offsets):
      append(Operation.acknowledge.rawValue)
      try append(offsets)
    case .release(let opening, let offsets):
      append(Operation.release.rawValue)
      append(littleEndian: opening)
      try append(offsets)
    case .claim(let session, let offsets):
      append(Operation.claim.rawValue)
      append(littleEndian: session)
      try append(offsets)
    case .extendExpiry(let seconds):
      append(Operation.extendExpiry.rawValue)
      append(littleEndian: seconds)
    }
  }

  mutating func append(_ content: GroupReply.Content) throws(WireError) {
    switch content {
    case .answer(let ticket, let refusal):
      append(Content.answer.rawValue)
      append(littleEndian: ticket.value)
      append(boolean: refusal != nil)
      if let refusal { append(refusal) }
    case .push(let push):
      append(Content.push.rawValue)
      try append(push.group)
      append(littleEndian: push.opening)
      append(boolean: push.gap != nil)
      if let gap = push.gap { append(gap) }
      for piece in push.pieces { append(piece) }
    case .ended(let refusal):
      append(Content.ended.rawValue)
      append(refusal)
    }
  }

  private mutating func append(_ group: GroupName) throws(WireError) {
    guard group.name.count <= GroupLimits.nameBytes else { throw .tooLong }
    append(littleEndian: UInt16(group.name.count))
    append(group.name)
    try append(name: group.filter.bytes)
  }

  private mutating func append(_ offsets: [Offset]) throws(WireError) {
    try append(count: offsets.count, atMost: GroupLimits.offsets)
    for offset in offsets { append(offset) }
  }
}

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func groupOperation() throws(WireError) -> GroupOperation {
    let number = try u8()
    guard let operation = Operation(rawValue: number) else { throw .unknownPart(number) }
    switch operation {
    case .join:
      let opening = try u64()
      let members = try self.number(atMost: GroupLimits.members)
      let credit = try self.number(atMost: GroupLimits.credit)
      let membership = GroupMembership(opening: opening, members: members, credit: credit, holding: try offsets())
      return .join(membership)
    case .leave:
      let opening = try u64()
      return .leave(opening: opening, isPermanent: try boolean())
    case .acknowledge:
      return .acknowledge(try offsets())
    case .release:
      let opening = try u64()
      return .release(opening: opening, try offsets())
    case .claim:
      let session = try u64()
      return .claim(session: session, try offsets())
    case .extendExpiry: return .extendExpiry(seconds: try u32())
    }
  }

  @_lifetime(self: copy self)
  mutating func groupContent(in payload: Bytes) throws(WireError) -> GroupReply.Content {
    let number = try u8()
    guard let content = Content(rawValue: number) else { throw .unknownPart(number) }
    switch content {
    case .answer:
      let ticket = try ticket()
      return .answer(ticket, try boolean() ? try refusal() : nil)
    case .push:
      let group = try group()
      let opening = try u64()
      let gap = try boolean() ? try gap() : nil
      let records = try rest(of: payload)
      try RecordValidator.validateAll(records, isAscending: true)
      return .push(GroupPush(group: group, opening: opening, pieces: records.isEmpty ? [] : [records], gap: gap))
    case .ended: return .ended(try refusal())
    }
  }

  @_lifetime(self: copy self)
  mutating func group() throws(WireError) -> GroupName {
    let length = Int(try u16())
    guard length <= GroupLimits.nameBytes else { throw .tooLong }
    let name = Bytes(copying: bytes.extracting(try skip(length)))
    return GroupName(name: name, filter: try filter())
  }

  @_lifetime(self: copy self)
  private mutating func offsets() throws(WireError) -> [Offset] {
    let count = try count(atMost: GroupLimits.offsets, size: 8)
    var offsets: [Offset] = []
    offsets.reserveCapacity(count)
    for _ in 0..<count { offsets.append(try offset()) }
    return offsets
  }
}
