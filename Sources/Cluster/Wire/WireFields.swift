internal import Core

/// Decodes fields of the messages between nodes. `ByteBuffer` encodes them, see below.
typealias WireReader = FieldReader<WireError>

extension FieldReader<WireError> {
  @_lifetime(self: copy self)
  mutating func boolean() throws(WireError) -> Bool {
    let value = try u8()
    guard value <= 1 else { throw .notBoolean(value) }
    return value == 1
  }

  /// An offset that a shard has assigned.
  @_lifetime(self: copy self)
  mutating func offset() throws(WireError) -> Offset {
    let value = try u64()
    guard value <= RecordValidator.largestOffset else { throw .outOfBounds }
    return Offset(value)
  }

  /// An offset from a client. It is not checked, because a client can send any value.
  @_lifetime(self: copy self)
  mutating func clientOffset() throws(WireError) -> Offset { Offset(try u64()) }

  @_lifetime(self: copy self)
  mutating func time() throws(WireError) -> WallTime { WallTime(milliseconds: try i64()) }

  @_lifetime(self: copy self)
  mutating func cluster() throws(WireError) -> ClusterID {
    let value = try u64()
    let cluster = ClusterID(value)
    // `ClusterID` keeps only 48 bits.
    guard cluster.value == value else { throw .outOfBounds }
    return cluster
  }

  /// The number of elements that follow. Each needs at least `size` bytes, so a forged number cannot cause a large allocation.
  @_lifetime(self: copy self)
  mutating func count(atMost limit: Int, size: Int) throws(WireError) -> Int {
    let count = Int(try u32())
    guard count <= limit else { throw .tooMany }
    guard count <= remaining / size else { throw .truncated }
    return count
  }

  /// A number up to `limit`.
  @_lifetime(self: copy self)
  mutating func number(atMost limit: Int) throws(WireError) -> Int {
    let number = Int(try u32())
    guard number <= limit else { throw .outOfBounds }
    return number
  }

  @_lifetime(self: copy self)
  mutating func text(atMost limit: Int) throws(WireError) -> String {
    let length = Int(try u16())
    guard length <= limit else { throw .tooLong }
    guard let text = text(try skip(length)) else { throw .malformedText }
    return text
  }

  /// A topic or a filter. It is copied, because it outlives the message.
  @_lifetime(self: copy self)
  private mutating func name() throws(WireError) -> Bytes {
    let length = Int(try u16())
    guard length <= Topic.maximumLength else { throw .tooLong }
    return Bytes(copying: bytes.extracting(try skip(length)))
  }

  @_lifetime(self: copy self)
  mutating func topic() throws(WireError) -> Topic {
    let name = try name()
    guard name.withUnsafeBytes(Topic.validationError) == nil else { throw .malformedTopic }
    return Topic(trusting: name)
  }

  @_lifetime(self: copy self)
  mutating func filters(atMost limit: Int) throws(WireError) -> [Filter] {
    // Each filter needs two bytes for its length, and has at least one.
    let count = try count(atMost: limit, size: 3)
    var filters: [Filter] = []
    filters.reserveCapacity(count)
    for _ in 0..<count { filters.append(try filter()) }
    return filters
  }

  @_lifetime(self: copy self)
  mutating func filter() throws(WireError) -> Filter {
    let name = try name()
    do throws(TopicError) { return try Filter(name) } catch { throw .malformedTopic }
  }

  /// A value that describes its own format.
  @_lifetime(self: copy self)
  mutating func value<T: Coded>(_ type: T.Type = T.self) throws(WireError) -> T {
    let found: (value: T, length: Int)
    do throws(CodingError) {
      found = try bytes.extracting(last: remaining).withUnsafeBytes { rest throws(CodingError) in try Coder.decodeFirst(type, from: rest) }
    } catch { throw WireError(error) }
    _ = try skip(found.length)
    return found.value
  }

  /// All remaining bytes, as a slice of `message`, which must contain exactly the bytes of this reader.
  @_lifetime(self: copy self)
  mutating func rest(of message: Bytes) throws(WireError) -> Bytes { message.slice(try skip(remaining)) }
}

extension ByteBuffer {
  mutating func append(boolean value: Bool) { append(value ? UInt8(1) : UInt8(0)) }
  mutating func append(_ offset: Offset) { append(littleEndian: offset.value) }
  mutating func append(_ time: WallTime) { append(littleEndian: time.milliseconds) }

  mutating func append(count: Int, atMost limit: Int) throws(WireError) {
    guard count <= limit else { throw .tooMany }
    append(littleEndian: UInt32(count))
  }

  mutating func append(number: Int, atMost limit: Int) throws(WireError) {
    guard number >= 0, number <= limit else { throw .outOfBounds }
    append(littleEndian: UInt32(number))
  }

  mutating func append(text: String, atMost limit: Int) throws(WireError) {
    guard text.utf8.count <= limit else { throw .tooLong }
    append(littleEndian: UInt16(text.utf8.count))
    append(text: text)
  }

  /// Appends an explanation for people. It is truncated if it is too long.
  mutating func append(reason: String) {
    let lengthPosition = count
    append(littleEndian: UInt16(0))
    var remaining = WireLimits.reason
    for scalar in reason.unicodeScalars {
      let encoded = UTF8.encode(scalar)
      guard let encoded, encoded.count <= remaining else { break }
      for unit in encoded { append(unit) }
      remaining -= encoded.count
    }
    store(littleEndian: UInt16(count - lengthPosition - 2), at: lengthPosition)
  }

  mutating func append(name: Bytes) throws(WireError) {
    guard name.count <= Topic.maximumLength else { throw .tooLong }
    append(littleEndian: UInt16(name.count))
    append(name)
  }

  mutating func append(_ filters: [Filter], atMost limit: Int) throws(WireError) {
    try append(count: filters.count, atMost: limit)
    for filter in filters { try append(name: filter.bytes) }
  }

  mutating func append(value: some Coded) throws(WireError) {
    do throws(CodingError) { try Coder.encode(value, into: &self) } catch { throw WireError(error) }
  }
}
