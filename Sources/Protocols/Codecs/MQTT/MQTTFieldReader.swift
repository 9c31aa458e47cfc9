import Core

/// Reads the fields of a packet from untrusted bytes. All ranges refer to the whole input.
struct MQTTFieldReader: ~Escapable {
  let bytes: RawSpan
  private(set) var at: Int
  let end: Int

  @_lifetime(copy bytes)
  init(_ bytes: RawSpan, _ range: Range<Int>) {
    precondition(range.upperBound <= bytes.byteCount, "the packet must be within the input")
    self.bytes = bytes
    at = range.lowerBound
    end = range.upperBound
  }

  var isAtEnd: Bool { at == end }

  var remaining: Int { end - at }

  /// Skips the next `count` bytes and returns their range.
  @_lifetime(self: copy self)
  mutating func skip(_ count: Int) throws(MQTTDecodeError) -> Range<Int> {
    guard count <= end - at else { throw .truncated }
    defer { at += count }
    return at..<at + count
  }

  @_lifetime(self: copy self)
  mutating func byte() throws(MQTTDecodeError) -> UInt8 {
    guard at < end else { throw .truncated }
    defer { at += 1 }
    return bytes.byte(at: at)
  }

  @_lifetime(self: copy self)
  mutating func u16() throws(MQTTDecodeError) -> UInt16 {
    let range = try skip(2)
    return bytes.bigEndian(UInt16.self, at: range.lowerBound)
  }

  @_lifetime(self: copy self)
  mutating func u32() throws(MQTTDecodeError) -> UInt32 {
    let range = try skip(4)
    return bytes.bigEndian(UInt32.self, at: range.lowerBound)
  }

  /// Reads a variable integer, which must be in its shortest form.
  @_lifetime(self: copy self)
  mutating func variableInteger() throws(MQTTDecodeError) -> Int {
    var value = 0
    for position in 0..<MQTTVariableInteger.maximumSize {
      let byte = try byte()
      value |= Int(byte & 0x7f) << (7 * position)
      guard byte >= 0x80 else {
        guard byte != 0 || position == 0 else { throw .variableIntegerNotMinimal }
        return value
      }
    }
    throw .lengthTooLong
  }

  /// Reads the length of binary data and returns the range of the data.
  @_lifetime(self: copy self)
  mutating func binary() throws(MQTTDecodeError) -> Range<Int> {
    try skip(Int(try u16()))
  }

  /// Reads the length of a text and returns the range of the text, which must be valid.
  @_lifetime(self: copy self)
  mutating func text() throws(MQTTDecodeError) -> Range<Int> {
    let range = try binary()
    try MQTTFieldReader.checkText(bytes.extracting(range))
    return range
  }

  /// Reads a packet identifier, which must not be 0.
  @_lifetime(self: copy self)
  mutating func packetIdentifier() throws(MQTTDecodeError) -> UInt16 {
    let identifier = try u16()
    guard identifier != 0 else { throw .packetIdentifierZero }
    return identifier
  }

  func copy(_ range: Range<Int>) -> Bytes { Bytes(copying: bytes.extracting(range)) }

  /// Checks that a text is valid UTF-8 without U+0000.
  ///
  /// Control characters are accepted here, because rejecting them is optional (section 1.5.4). `Topic` and `Filter`
  /// reject them. A byte order mark must be preserved ([MQTT-1.5.4-3]).
  private static func checkText(_ bytes: RawSpan) throws(MQTTDecodeError) {
    var union: UInt8 = 0
    var hasNull = false
    for index in 0..<bytes.byteCount {
      let byte = bytes.byte(at: index)
      union |= byte
      hasNull = hasNull || byte == 0
    }
    guard union < 0x80 || UTF8Validator.isValid(bytes) else { throw .textNotUTF8 }
    guard !hasNull else { throw .textHasNull }
  }
}
