public import Core

/// Writes a JSON object from nested closures, so that every bracket is closed and every text is escaped.
public struct JSONBuilder: ~Copyable {
  fileprivate var buffer = ByteBuffer()
  private var writer = JSONWriter()

  fileprivate init() {}

  /// The name is nil for an element of an array. `append` must append exactly one JSON value.
  public mutating func value(_ name: StaticString?, _ append: (inout ByteBuffer) -> Void) {
    if let name { writer.name(name, into: &buffer) }
    writer.beginValue(into: &buffer)
    append(&buffer)
  }

  public mutating func object(_ name: StaticString? = nil, _ members: (inout JSONBuilder) -> Void) {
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
  public mutating func member(_ name: StaticString?, _ flag: Bool) { value(name) { $0.append(flag ? "true" : "false") } }
  public mutating func member(_ name: StaticString?, _ time: WallTime) { member(name, time.timestamp) }

  /// `text` must be valid UTF-8.
  public mutating func member(_ name: StaticString?, text: Bytes) { value(name) { buffer in text.withUnsafeBytes { buffer.append(jsonString: $0) } } }

  /// Writes a value that is JSON already. An empty one is left out.
  public mutating func member(_ name: StaticString?, json: Bytes) { if !json.isEmpty { value(name) { $0.append(json) } } }

  /// Adds the members of another object, which a builder has written.
  public mutating func members(of object: Bytes) { member(nil, json: object.slice(1..<object.count - 1)) }
}

extension ByteBuffer {
  public mutating func appendObject(_ members: (inout JSONBuilder) -> Void) {
    var builder = JSONBuilder()
    swap(&builder.buffer, &self)
    builder.object(nil, members)
    swap(&builder.buffer, &self)
  }
}

extension Bytes {
  public static func object(_ members: (inout JSONBuilder) -> Void) -> Bytes {
    var buffer = ByteBuffer(capacity: 256)
    buffer.appendObject(members)
    return buffer.freeze()
  }
}
