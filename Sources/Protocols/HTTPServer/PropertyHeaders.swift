public import Core
public import EdgeKit
internal import HTTP
public import ShardAPI

/// The properties of a message as HTTP headers.
enum PropertyHeaders {
  /// Proxies refuse a response whose head is larger than their buffer, which has 4 KiB in nginx.
  static let responseBytes = 3 << 10

  /// The headers that a page of another origin may send. Those of CloudEvents have no fixed names, so they are taken
  /// from its preflight.
  static func allowed(requested: String?) -> [String] {
    let names = (requested ?? "").split { $0 == "," || $0 == " " }.map { $0.lowercased() }
    let attributes = names.filter {
      $0.hasPrefix("ce-") && $0.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-" || $0 == "_") }
    }
    return ["Tidings-Correlation-Data", "Tidings-Properties", "Tidings-Response-Topic"]
      + MessageProperties.traceNames.map(\.description) + attributes
  }
}

extension MessageProperties {
  /// Reads the headers of a request. It allocates nothing unless there are properties.
  init(_ fields: HTTPFields, _ span: RawSpan) throws(Problem) {
    self.init()
    guard fields.contains(.other) else { return }
    var trace = MessageProperties()
    for line in fields.lines where line.known == .other {
      func isNamed(_ name: StaticString) -> Bool {
        Self.has(line.name, prefix: name, span) && line.name.count == name.utf8CodeUnitCount
      }
      func lowercased(_ range: Range<Int>) -> Bytes { Bytes(span.text(range).lowercased()) }
      if Self.has(line.name, prefix: "ce-", span) {
        // CloudEvents prescribes percent-encoding, but not all of its libraries use it.
        let decoded = Self.decode(line.value, span).flatMap { UTF8Validator.isValid($0.bytes) ? $0 : nil }
        try add(lowercased(line.name.dropFirst(3)), decoded ?? Bytes(copying: span.extracting(line.value)))
      } else if isNamed("traceparent") || isNamed("tracestate") || isNamed("baggage") {
        try trace.add(lowercased(line.name), joining: Bytes(copying: span.extracting(line.value)))
      } else if isNamed("tidings-properties") {
        var query = HTTPQuery(line.value)
        while let pair = query.next(in: span) {
          let name = try Self.require(pair.name, of: "Tidings-Properties", span, plusIsSpace: true)
          try add(name, try Self.require(pair.value ?? 0..<0, of: "Tidings-Properties", span, plusIsSpace: true))
        }
      } else if isNamed("tidings-response-topic") {
        responseTopic = try Self.require(line.value, of: "Tidings-Response-Topic", span)
      } else if isNamed("tidings-correlation-data") {
        correlationData = try Self.require(line.value, of: "Tidings-Correlation-Data", span)
      }
    }
    // A proxy may have set the trace of the request. One that the publisher has given to the message takes precedence.
    try add(defaults: trace)
    try validate()
  }

  /// Several lines of one header are one list.
  private mutating func add(_ name: Bytes, joining value: Bytes) throws(Problem) {
    guard let index = pairs.firstIndex(where: { $0.name == name }) else { return try add(name, value) }
    try add(name, Bytes(joining: [pairs.remove(at: index).value, Bytes(","), value]))
  }

  /// `prefix` has only lower-case letters and hyphens.
  private static func has(_ name: Range<Int>, prefix: StaticString, _ span: RawSpan) -> Bool {
    guard name.count >= prefix.utf8CodeUnitCount else { return false }
    for index in 0..<prefix.utf8CodeUnitCount
    where span.byte(at: name.lowerBound + index) | 0x20 != prefix.bytes.byte(at: index) { return false }
    return true
  }

  private static func decode(_ range: Range<Int>, _ span: RawSpan, plusIsSpace: Bool = false) -> Bytes? {
    var buffer = ByteBuffer()
    guard PercentCoding.decode(range, in: span, plusIsSpace: plusIsSpace, into: &buffer) else { return nil }
    return buffer.freeze()
  }

  private static func require(_ range: Range<Int>, of header: String, _ span: RawSpan, plusIsSpace: Bool = false)
    throws(Problem) -> Bytes
  {
    guard let decoded = decode(range, span, plusIsSpace: plusIsSpace) else {
      throw Problem(.badRequest, "\(header) has invalid percent-encoding.")
    }
    return decoded
  }
}

extension Request {
  /// The properties in the headers.
  public func properties() throws(Problem) -> MessageProperties { try MessageProperties(session.head.fields, headSpan) }
}

extension ByteBuffer {
  /// Appends the headers with the properties of a message. All their text is percent-encoded, so a publisher cannot add
  /// a header.
  public mutating func appendPropertyFields(of record: RecordView) {
    guard MessageProperties.areIn(record) else { return }
    let properties = MessageProperties(record)
    let start = count
    for (index, pair) in properties.pairs.enumerated() {
      append(index == 0 ? "Tidings-Properties: " : "&")
      PercentCoding.encode(queryPart: pair.name.bytes, into: &self)
      append("=")
      PercentCoding.encode(queryPart: pair.value.bytes, into: &self)
    }
    if count > start { append("\r\n") }
    appendField("Tidings-Response-Topic: ", encoding: properties.responseTopic)
    appendField("Tidings-Correlation-Data: ", encoding: properties.correlationData)
    guard count - start > PropertyHeaders.responseBytes else { return }
    truncate(to: start)
    HTTPFieldEncoder.field("Tidings-Properties-Omitted", "true", into: &self)
  }

  private mutating func appendField(_ start: StaticString, encoding value: Bytes?) {
    guard let value else { return }
    append(start)
    PercentCoding.encode(path: value.bytes, into: &self)
    append("\r\n")
  }
}
