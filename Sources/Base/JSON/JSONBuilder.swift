public import Core

/// Writes a JSON object from nested closures, so that every bracket is closed and every text is escaped.
@frozen public struct JSONBuilder: ~Copyable {
  @usableFromInline var buffer: ByteBuffer
  @usableFromInline var needsComma = false

  @inlinable init(_ buffer: consuming ByteBuffer) { self.buffer = buffer }

  /// The bytes in the buffer so far.
  public var byteCount: Int { buffer.count }

  /// Writes what comes before a value. The name must contain no character that needs an escape.
  @inlinable @inline(__always) mutating func beginValue(_ name: StaticString?) {
    if let name {
      // Events are written with this, so it checks the buffer's capacity only once.
      if needsComma { buffer.append(",\"", name, "\":") } else { buffer.append("\"", name, "\":") }
    } else if needsComma {
      buffer.append(UInt8(ascii: ","))
    }
    needsComma = true
  }

  /// Writes a member whose name is not a constant. `value` must write exactly one value, without a name.
  public mutating func member(named name: String, _ value: (inout JSONBuilder) -> Void) {
    member(nil, name)
    buffer.append(UInt8(ascii: ":"))
    needsComma = false
    value(&self)
    precondition(needsComma, "the member has no value")
  }

  public mutating func member(named name: String, _ text: String) { member(named: name) { $0.member(nil, text) } }

  /// The name is nil for an element of an array. `append` must append exactly one JSON value.
  @inlinable @inline(__always) public mutating func value(_ name: StaticString?, _ append: (inout ByteBuffer) -> Void) {
    beginValue(name)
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
    beginValue(name)
    buffer.append(UInt8(ascii: "{"))
    needsComma = false
    members(&self)
    buffer.append(UInt8(ascii: "}"))
    needsComma = true
  }

  public mutating func array(_ name: StaticString?, _ elements: (inout JSONBuilder) -> Void) {
    beginValue(name)
    buffer.append(UInt8(ascii: "["))
    needsComma = false
    elements(&self)
    buffer.append(UInt8(ascii: "]"))
    needsComma = true
  }

  public mutating func array(_ name: StaticString?, of texts: [String]) {
    array(name) { list in for text in texts { list.member(nil, text) } }
  }

  public mutating func null(_ name: StaticString?) { value(name) { $0.append("null") } }
  public mutating func member(_ name: StaticString?, orNull text: String?) {
    if let text { member(name, text) } else { null(name) }
  }
  public mutating func member(_ name: StaticString?, _ text: String) { value(name) { $0.append(jsonText: text) } }
  public mutating func member(_ name: StaticString?, _ number: Int) { value(name) { $0.append(decimal: number) } }
  public mutating func member(_ name: StaticString?, _ number: UInt64) { value(name) { $0.append(decimal: number) } }
  public mutating func member(_ name: StaticString?, _ number: Double) { value(name) { $0.append(jsonNumber: number) } }
  @inlinable @inline(__always) public mutating func member(_ name: StaticString?, _ flag: Bool) {
    value(name) { flag ? $0.append("true") : $0.append("false") }
  }
  public mutating func member(_ name: StaticString?, _ time: WallTime) { member(name, time.timestamp) }

  /// `text` must be valid UTF-8.
  public mutating func member(_ name: StaticString?, text: Bytes) { member(name, text: text.bytes) }
  @inlinable @inline(__always) public mutating func member(_ name: StaticString?, text: RawSpan) {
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
