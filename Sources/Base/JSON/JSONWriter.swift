public import Core

/// Writes JSON to a buffer and adds the commas and colons.
///
/// Write values with the methods of this type, or call `beginValue(into:)` and append the value to the buffer yourself.
/// Nothing is allocated.
public struct JSONWriter {
  @usableFromInline var depth = 0
  @usableFromInline var needsComma = false
  @usableFromInline var followsName = false

  @inlinable public init() {}

  /// Whether all brackets are closed.
  public var isComplete: Bool { depth == 0 }

  /// Writes a comma if the next value needs one. The caller then appends exactly one value to the buffer.
  @inlinable @inline(__always) public mutating func beginValue(into buffer: inout ByteBuffer) {
    if needsComma { buffer.append(UInt8(ascii: ",")) }
    needsComma = depth > 0
    followsName = false
  }

  @inlinable @inline(__always) public mutating func beginObject(into buffer: inout ByteBuffer) {
    open(UInt8(ascii: "{"), into: &buffer)
  }
  @inlinable @inline(__always) public mutating func endObject(into buffer: inout ByteBuffer) {
    close(UInt8(ascii: "}"), into: &buffer)
  }
  public mutating func beginArray(into buffer: inout ByteBuffer) { open(UInt8(ascii: "["), into: &buffer) }
  public mutating func endArray(into buffer: inout ByteBuffer) { close(UInt8(ascii: "]"), into: &buffer) }

  /// Writes a member's name, which must not contain characters that need escapes. Write the value next.
  @inlinable @inline(__always) public mutating func name(_ name: StaticString, into buffer: inout ByteBuffer) {
    let start = needsComma ? 2 : 1
    let length = name.utf8CodeUnitCount
    let target = buffer.reserve(start + length + 2)
    target.storeBytes(of: UInt8(ascii: ","), as: UInt8.self)
    target.storeBytes(of: UInt8(ascii: "\""), toByteOffset: start - 1, as: UInt8.self)
    (target + start).copyMemory(from: name.utf8Start, byteCount: length)
    target.storeBytes(
      of: (UInt8(ascii: "\""), UInt8(ascii: ":")), toByteOffset: start + length, as: (UInt8, UInt8).self)
    buffer.advance(start + length + 2)
    needsComma = false
    followsName = true
  }

  public mutating func name(text name: String, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(jsonText: name)
    buffer.append(UInt8(ascii: ":"))
    needsComma = false
    followsName = true
  }

  @inlinable @inline(__always) mutating func open(_ bracket: UInt8, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(bracket)
    depth += 1
    needsComma = false
  }

  @inlinable @inline(__always) mutating func close(_ bracket: UInt8, into buffer: inout ByteBuffer) {
    precondition(depth > 0 && !followsName, "close only an open bracket, and write a value after each name")
    buffer.append(bracket)
    depth -= 1
    needsComma = depth > 0
  }
}

extension JSONWriter {
  /// Writes a string value. `text` must be valid UTF-8.
  public mutating func string(_ text: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(jsonString: text)
  }

  public mutating func string(_ text: String, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(jsonText: text)
  }

  public mutating func integer(_ number: Int, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(decimal: number)
  }

  public mutating func integer(_ number: UInt64, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(decimal: number)
  }

  public mutating func double(_ number: Double, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(jsonNumber: number)
  }

  public mutating func boolean(_ value: Bool, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(value ? "true" : "false")
  }

  public mutating func null(into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append("null")
  }

  /// Writes a time as an RFC 3339 string.
  public mutating func timestamp(_ time: WallTime, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(UInt8(ascii: "\""))
    buffer.append(timestamp: time)
    buffer.append(UInt8(ascii: "\""))
  }

  /// Writes a value that is already valid JSON, on one line.
  public mutating func raw(_ json: RawSpan, into buffer: inout ByteBuffer) {
    beginValue(into: &buffer)
    buffer.append(compacting: json)
  }

  public mutating func member(_ name: StaticString, _ text: String, into buffer: inout ByteBuffer) {
    self.name(name, into: &buffer)
    string(text, into: &buffer)
  }

  public mutating func member(_ name: StaticString, _ number: Int, into buffer: inout ByteBuffer) {
    self.name(name, into: &buffer)
    integer(number, into: &buffer)
  }

  public mutating func member(_ name: StaticString, _ number: UInt64, into buffer: inout ByteBuffer) {
    self.name(name, into: &buffer)
    integer(number, into: &buffer)
  }

  public mutating func member(_ name: StaticString, _ value: Bool, into buffer: inout ByteBuffer) {
    self.name(name, into: &buffer)
    boolean(value, into: &buffer)
  }
}
