public import Core

/// Writes a JSON object from nested closures, so that every bracket is closed and every text is escaped.
@frozen public struct JSONBuilder: ~Copyable {
  @usableFromInline var buffer: ByteBuffer
  @usableFromInline var writer = JSONWriter()

  @inlinable init(_ buffer: consuming ByteBuffer) { self.buffer = buffer }

  /// The name is nil for an element of an array. `append` must append exactly one JSON value.
  @inlinable @inline(__always) public mutating func value(_ name: StaticString?, _ append: (inout ByteBuffer) -> Void) {
    if let name { writer.name(name, into: &buffer) }
    writer.beginValue(into: &buffer)
    append(&buffer)
  }

  /// Writes a string. `append` must append only characters that need no escapes.
  @inlinable @inline(__always) public mutating func plainText(
    _ name: StaticString, _ append: (inout ByteBuffer) -> Void
  ) {
    value(name) { $0.append(UInt8(ascii: "\"")) }
    append(&buffer)
    buffer.append(UInt8(ascii: "\""))
  }

  @inlinable @inline(__always) public mutating func object(
    _ name: StaticString? = nil, _ members: (inout JSONBuilder) -> Void
  ) {
    if let name { writer.name(name, into: &buffer) }
    writer.beginObject(into: &buffer)
    members(&self)
    writer.endObject(into: &buffer)
  }

  public mutating func array(_ name: StaticString?, _ elements: (inout JSONBuilder) -> Void) {
    if let name { writer.name(name, into: &buffer) }
    writer.beginArray(into: &buffer)
    elements(&self)
    writer.endArray(into: &buffer)
  }

  public mutating func member(_ name: StaticString?, _ text: String) { value(name) { $0.append(jsonText: text) } }
  public mutating func member(_ name: StaticString?, _ number: Int) { value(name) { $0.append(decimal: number) } }
  @inlinable @inline(__always) public mutating func member(_ name: StaticString?, _ flag: Bool) {
    value(name) { flag ? $0.append("true") : $0.append("false") }
  }
  public mutating func member(_ name: StaticString?, _ time: WallTime) { member(name, time.timestamp) }

  /// `text` must be valid UTF-8.
  public mutating func member(_ name: StaticString?, text: Bytes) { text.withUnsafeBytes { member(name, text: $0) } }
  @inlinable @inline(__always) public mutating func member(_ name: StaticString?, text: UnsafeRawBufferPointer) {
    value(name) { $0.append(jsonString: text) }
  }

  /// Writes a value that is JSON already. An empty one is left out.
  public mutating func member(_ name: StaticString?, json: Bytes) {
    if !json.isEmpty { value(name) { $0.append(json) } }
  }

  /// Adds the members of another object, which must be valid JSON without spaces around it.
  public mutating func members(of object: Bytes) { member(nil, json: object.slice(1..<object.count - 1)) }
}

extension ByteBuffer {
  @inlinable @inline(__always) public mutating func appendObject(_ members: (inout JSONBuilder) -> Void) {
    var builder = JSONBuilder(self)
    builder.object(nil, members)
    self = builder.buffer
  }
}

extension Bytes {
  public static func object(_ members: (inout JSONBuilder) -> Void) -> Bytes {
    var buffer = ByteBuffer(capacity: 256)
    buffer.appendObject(members)
    return buffer.freeze()
  }
}
