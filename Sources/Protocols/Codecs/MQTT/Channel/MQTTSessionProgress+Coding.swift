public import Core

// The encoding: u8 version, u16 next packet identifier, then the last number and these lists, each with its count
// first. Numbers have seven bits in each byte, the lowest first. The high bit is set in all bytes except the last.
//   unreleased  u16 identifier, u8 accepted, number
//   in flight   u16 identifier, u8 flags (1 QoS 2, 2 received), u64 token
//   backlog     u64 token
//   cursors     count and numbers of subscriptions; count of shard cursors, and for each: shard << 1 | needs current values,
//               start, offset - start, and if it needs current values the offset of the last one that was sent
//   gaps        only in version 2, which is used only if there are gaps: u8 reason, shard, from, to, 0 or 1 + skipped
// Version 3 is used only while there are doubtful identifiers. It has the gaps, and then that count as a u16. Only a
// restore begins it.

private let version: UInt8 = 1
private let versionWithGaps: UInt8 = 2
private let versionWithDoubts: UInt8 = 3
private let exactlyOnce: UInt8 = 1
private let received: UInt8 = 2

extension MQTTSessionProgress {
  public func encode(into buffer: inout ByteBuffer) {
    let written = doubtfulIdentifiers > 0 ? versionWithDoubts : gaps.isEmpty ? version : versionWithGaps
    buffer.append(written)
    buffer.append(littleEndian: nextPacketIdentifier)
    buffer.append(number: lastNumber)
    buffer.append(number: UInt64(unreleased.count))
    for message in unreleased {
      buffer.append(littleEndian: message.packetIdentifier)
      buffer.append(message.isAccepted ? 1 : 0)
      buffer.append(number: message.number)
    }
    buffer.append(number: UInt64(inFlight.count))
    for message in inFlight {
      buffer.append(littleEndian: message.packetIdentifier)
      buffer.append((message.qos == .exactlyOnce ? exactlyOnce : 0) | (message.isReceived ? received : 0))
      buffer.append(littleEndian: message.token)
    }
    buffer.append(number: UInt64(backlog.count))
    for token in backlog { buffer.append(littleEndian: token) }
    buffer.append(number: UInt64(cursors.count))
    for cursor in cursors {
      buffer.append(number: UInt64(cursor.subscriptions.count))
      for subscription in cursor.subscriptions { buffer.append(number: UInt64(subscription)) }
      buffer.append(number: UInt64(cursor.shardCursors.count))
      for shardCursor in cursor.shardCursors {
        buffer.append(number: UInt64(shardCursor.shard) << 1 | (shardCursor.valuesAfter != nil ? 1 : 0))
        buffer.append(number: shardCursor.start)
        buffer.append(number: shardCursor.offset - shardCursor.start)
        if let after = shardCursor.valuesAfter { buffer.append(number: after) }
      }
    }
    guard written != version else { return }
    buffer.append(number: UInt64(gaps.count))
    for gap in gaps {
      buffer.append(gap.reason)
      buffer.append(number: UInt64(gap.shard))
      buffer.append(number: gap.from)
      buffer.append(number: gap.to)
      buffer.append(number: gap.skipped.map { $0 &+ 1 } ?? 0)
    }
    if written == versionWithDoubts { buffer.append(littleEndian: doubtfulIdentifiers) }
  }

  /// Decodes the output of `encode`. Rejects everything else, including other encodings of the same values.
  public init(decoding bytes: RawSpan) throws(MQTTSessionDecodeError) {
    var reader = FieldReader<MQTTSessionDecodeError>(bytes)
    let written = try reader.u8()
    guard (version...versionWithDoubts).contains(written) else { throw .unknownVersion }
    nextPacketIdentifier = try reader.u16()
    guard nextPacketIdentifier != 0 else { throw .invalidValue }
    lastNumber = try reader.number()
    for _ in 0..<(try reader.count(size: 4)) {
      unreleased.append(try reader.unreleased(after: unreleased.last?.packetIdentifier ?? 0))
    }
    var identifiers = MQTTIdentifierSet()
    for _ in 0..<(try reader.count(size: 11)) {
      let message = try reader.inFlight()
      guard identifiers.insert(message.packetIdentifier) else { throw .invalidValue }
      inFlight.append(message)
    }
    for _ in 0..<(try reader.count(size: 8)) { backlog.append(try reader.u64()) }
    for _ in 0..<(try reader.count(size: 2)) { cursors.append(try reader.subscriptionCursor()) }
    if written != version {
      for _ in 0..<(try reader.count(size: 5)) { gaps.append(try reader.gap()) }
      if written == versionWithDoubts { doubtfulIdentifiers = try reader.u16() }
      guard written == versionWithDoubts ? doubtfulIdentifiers > 0 : !gaps.isEmpty else { throw .invalidValue }
    }
    guard reader.isAtEnd else { throw .trailingBytes }
  }
}

extension ByteBuffer {
  fileprivate mutating func append(number value: UInt64) {
    var rest = value
    while rest >= 0x80 {
      append(UInt8(truncatingIfNeeded: rest) | 0x80)
      rest >>= 7
    }
    append(UInt8(rest))
  }
}

extension FieldReader<MQTTSessionDecodeError> {
  @_lifetime(self: copy self)
  fileprivate mutating func number() throws(MQTTSessionDecodeError) -> UInt64 {
    var value: UInt64 = 0
    var shift: UInt64 = 0
    while true {
      let byte = try u8()
      // Ten bytes contain at most 64 bits. Only the shortest encoding is valid.
      guard shift < 63 || byte <= 1, shift == 0 || byte != 0 else { throw .invalidValue }
      value |= UInt64(byte & 0x7f) << shift
      if byte < 0x80 { return value }
      shift += 7
    }
  }

  /// Reads the number of elements, each of which needs at least `size` bytes.
  @_lifetime(self: copy self)
  fileprivate mutating func count(size: Int) throws(MQTTSessionDecodeError) -> Int {
    let count = try number()
    guard count <= UInt64(remaining / size) else { throw .truncated }
    return Int(count)
  }

  @_lifetime(self: copy self)
  fileprivate mutating func unreleased(after last: UInt16) throws(MQTTSessionDecodeError)
    -> MQTTSessionProgress.Unreleased
  {
    let identifier = try u16()
    let accepted = try u8()
    guard identifier > last, accepted <= 1 else { throw .invalidValue }
    return MQTTSessionProgress.Unreleased(packetIdentifier: identifier, number: try number(), isAccepted: accepted == 1)
  }

  @_lifetime(self: copy self)
  fileprivate mutating func inFlight() throws(MQTTSessionDecodeError) -> MQTTSessionState.InFlight {
    let identifier = try u16()
    let flags = try u8()
    guard identifier != 0, flags <= exactlyOnce | received, flags != received else { throw .invalidValue }
    return MQTTSessionState.InFlight(
      packetIdentifier: identifier, token: try u64(), qos: flags & exactlyOnce == 0 ? .atLeastOnce : .exactlyOnce,
      isReceived: flags & received != 0)
  }

  @_lifetime(self: copy self)
  fileprivate mutating func gap() throws(MQTTSessionDecodeError) -> MQTTSessionProgress.Gap {
    let reason = try u8()
    let shard = try number()
    guard shard <= UInt64(UInt16.max) else { throw .invalidValue }
    let from = try number()
    let to = try number()
    let skipped = try number()
    return MQTTSessionProgress.Gap(
      reason: reason, shard: UInt16(shard), from: from, to: to, skipped: skipped == 0 ? nil : skipped - 1)
  }

  @_lifetime(self: copy self)
  fileprivate mutating func subscriptionCursor() throws(MQTTSessionDecodeError)
    -> MQTTSessionProgress.SubscriptionCursor
  {
    var cursor = MQTTSessionProgress.SubscriptionCursor(subscriptions: [], shardCursors: [])
    for _ in 0..<(try count(size: 1)) {
      let subscription = try number()
      guard subscription < MQTTSessionState.maximumSubscriptions else { throw .invalidValue }
      cursor.subscriptions.append(Int(subscription))
    }
    for _ in 0..<(try count(size: 3)) {
      let head = try number()
      let start = try number()
      let (offset, isTooMuch) = start.addingReportingOverflow(try number())
      guard head >> 1 <= UInt64(UInt16.max), !isTooMuch else { throw .invalidValue }
      let valuesAfter = head & 1 == 1 ? try number() : nil
      let shardCursor = MQTTSessionProgress.ShardCursor(
        shard: UInt16(head >> 1), start: start, offset: offset, valuesAfter: valuesAfter)
      guard cursor.shardCursors.last.map({ $0.shard < shardCursor.shard }) ?? true else { throw .invalidValue }
      cursor.shardCursors.append(shardCursor)
    }
    return cursor
  }
}
