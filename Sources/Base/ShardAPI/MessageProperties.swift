public import Core

/// The metadata that a publisher sends with the payload: text pairs such as trace context and CloudEvents attributes, a
/// response topic, and correlation data.
///
/// A record stores them as MQTT 5.0 encodes them, whatever the publisher's protocol. So MQTT subscribers get these
/// bytes as they are.
///
/// That encoding can hold the properties of every other protocol: it keeps their order, and allows any name, also
/// twice. In JSON they are nested in a field of their own. Otherwise a publisher could forge the verified field
/// `sender` with a property of that name.
///
/// ```
///  0  u8  1: this layout
///  1  u8  QoS of the publish, or `noQoS`
///  2      MQTT 5.0 properties: payload format, response topic, correlation data, user properties
///         with `noQoS`, a `Lease` can follow
/// ```
public struct MessageProperties: Sendable {
  @inlinable public static var layout: UInt8 { 1 }
  @inlinable public static var headerSize: Int { 2 }
  /// The message was not published over MQTT.
  @inlinable public static var noQoS: UInt8 { 3 }
  public static var maximumCount: Int { 256 }
  /// The most that `size` may be. The rest of the record's field is for the framing and a lease.
  public static var maximumSize: Int { RecordLayout.longestProperties - 16 }

  /// The MQTT 5.0 property identifiers. None of them equals the first byte of a `Lease`.
  private enum Identifier: UInt8 {
    case payloadFormat = 1, responseTopic = 8, correlationData = 9, pair = 38
  }

  /// In the publisher's order. A name can be repeated.
  public var pairs: [(name: Bytes, value: Bytes)] = []
  public var responseTopic: Bytes?
  public var correlationData: Bytes?

  public init() {}

  public var isEmpty: Bool { pairs.isEmpty && responseTopic == nil && correlationData == nil }
  public var size: Int {
    pairs.reduce((responseTopic?.count ?? 0) + (correlationData?.count ?? 0)) {
      $0 + 5 + $1.name.count + $1.value.count
    }
  }

  /// The first value with this name.
  public subscript(name: StaticString) -> Bytes? {
    pairs.first { $0.name.bytes.isEqual(to: name) }?.value
  }

  /// The properties field of a record that is not published over MQTT; empty if there is nothing. `size` must be within
  /// its limit.
  public var encoded: Bytes {
    if isEmpty { return Bytes() }
    var buffer = ByteBuffer(capacity: size + 8)
    buffer.append(Self.layout)
    buffer.append(Self.noQoS)
    if let responseTopic { Self.append(.responseTopic, responseTopic, into: &buffer) }
    if let correlationData { Self.append(.correlationData, correlationData, into: &buffer) }
    for pair in pairs { Self.append(.pair, pair.name, pair.value, into: &buffer) }
    return buffer.freeze()
  }

  private static func append(_ identifier: Identifier, _ fields: Bytes..., into buffer: inout ByteBuffer) {
    buffer.append(identifier.rawValue)
    for field in fields {
      buffer.append(bigEndian: UInt16(field.count))
      buffer.append(field)
    }
  }

  /// Whether the record has properties after the header. For a message without properties, this check is the only cost.
  @inlinable @inline(__always) public static func areIn(_ record: RecordView) -> Bool {
    let field = record.properties
    return field.bytes.byteCount > headerSize && field.bytes.byte(at: 0) == layout
  }

  public init(_ record: RecordView) {
    guard Self.areIn(record) else { return }
    let field = Bytes(copying: record.properties)
    Self.visit(field.bytes) { identifier, name, value in
      switch identifier {
      case .payloadFormat: break
      case .responseTopic: responseTopic = field.slice(value)
      case .correlationData: correlationData = field.slice(value)
      case .pair: pairs.append((field.slice(name), field.slice(value)))
      }
    }
  }

  /// Passes the values with this name in their order, and copies nothing.
  public static func forEachValue(named wanted: StaticString, in record: RecordSpan, _ body: (RawSpan) -> Void) {
    guard areIn(record.view) else { return }
    let field = record.properties
    visit(field) { identifier, name, value in
      guard identifier == .pair, field.extracting(name).isEqual(to: wanted) else { return }
      body(field.extracting(value))
    }
  }

  /// The properties as they appear in a PUBLISH packet; empty if there are none.
  @_lifetime(copy record)
  public static func inMQTTFormat(_ record: RecordSpan) -> RawSpan {
    record.properties.extracting(areIn(record.view) ? headerSize..<end(of: record.properties) : 0..<0)
  }

  /// The lease of a record, alone or after its properties.
  @inlinable @inline(__always) public static func lease(in record: RecordView) -> Lease? {
    areIn(record) ? lease(after: record.span.properties) : Lease(in: record)
  }

  @usableFromInline static func lease(after field: RawSpan) -> Lease? {
    let start = end(of: field) + 1
    guard field.byteCount - start == MemoryLayout<UInt32>.size else { return nil }
    return Lease(milliseconds: field.littleEndian(UInt32.self, at: start))
  }

  private static func end(of field: RawSpan) -> Int {
    field.byte(at: 1) == noQoS ? visit(field) { _, _, _ in } : field.byteCount
  }

  /// Calls `body` with the ranges of each name and value. Returns where the properties end. A wrong length cannot lead
  /// outside the field.
  @discardableResult private static func visit(
    _ field: RawSpan, _ body: (Identifier, Range<Int>, Range<Int>) -> Void
  ) -> Int {
    func content(at start: Int) -> Range<Int>? {
      guard start + 2 <= field.byteCount else { return nil }
      let end = start + 2 + (Int(field.byte(at: start)) << 8 | Int(field.byte(at: start + 1)))
      return end <= field.byteCount ? start + 2..<end : nil
    }
    var at = headerSize
    while at + 1 < field.byteCount, let identifier = Identifier(rawValue: field.byte(at: at)) {
      guard let first = identifier == .payloadFormat ? at + 1..<at + 2 : content(at: at + 1),
        let last = identifier == .pair ? content(at: first.upperBound) : first
      else { break }
      body(identifier, first, last)
      at = last.upperBound
    }
    return at
  }
}
