public import Core
public import JSON
public import ShardAPI

/// The rules for properties, in all protocols.
extension MessageProperties {
  /// The names of W3C Trace Context and Baggage. They are also the names of their HTTP headers.
  public static var traceNames: [StaticString] { ["traceparent", "tracestate", "baggage"] }
  /// Property names that publishers cannot use. MQTT subscribers receive a message's own fields under these names and
  /// must be able to trust them. `tidings-grant` holds a client's secret, which must not be passed on.
  private static let reservedNames = Set(
    ["event", "key", "close", "stored", "position", "sender", "grant", "commit"].map { Bytes("tidings-" + $0) })

  /// Whether only a node may set a property with this name.
  public static func isReserved(_ name: Bytes) -> Bool { reservedNames.contains(name) }

  public static var tooMany: Problem {
    Problem(.badRequest, "A message can have at most \(maximumCount) properties. Put the rest into its data.")
  }
  public static var tooLarge: Problem {
    Problem(
      .badRequest,
      "The properties of a message can have at most \(maximumSize) bytes in total. Put the rest into its data.")
  }

  /// Adds a pair that a client has sent.
  public mutating func add(_ name: Bytes, _ value: Bytes) throws(Problem) { try add(name, values: [value]) }

  public mutating func add(_ name: Bytes, values: [Bytes]) throws(Problem) {
    guard pairs.count + values.count <= Self.maximumCount else { throw Self.tooMany }
    guard Self.isText(name), values.allSatisfy(Self.isText) else {
      throw Problem(
        .badRequest,
        "The name and the value of a property must be UTF-8 text without control characters, such as line breaks.")
    }
    guard !Self.isReserved(name) else {
      throw Problem(.badRequest, "The property '\(name.text)' is reserved. Use another name.")
    }
    for value in values { pairs.append((name, value)) }
  }

  /// Whether the bytes are UTF-8 that MQTT allows (section 1.5.4). A client may treat other text as a malformed packet,
  /// and would then fail on the same message after every reconnect.
  private static func isText(_ bytes: Bytes) -> Bool {
    bytes.withUnsafeBytes { bytes in
      if bytes.allSatisfy({ $0 >= 0x20 && $0 < 0x7f }) { return true }
      guard let text = String(validating: bytes, as: UTF8.self) else { return false }
      return text.unicodeScalars.allSatisfy(isAllowed)
    }
  }

  /// Whether a name or a value may contain this character.
  public static func isAllowed(_ scalar: Unicode.Scalar) -> Bool {
    scalar.properties.generalCategory != .control && !scalar.properties.isNoncharacterCodePoint && scalar != "\u{feff}"
  }

  /// Adds the defaults that the message does not set itself. Trace headers describe one span, so a message with its own
  /// `traceparent` takes none of them from the defaults.
  public mutating func add(defaults: MessageProperties) throws(Problem) {
    guard !defaults.isEmpty else { return }
    let own = Set(pairs.map(\.name))
    let hasTrace = self["traceparent"] != nil
    for pair in defaults.pairs where !own.contains(pair.name) && !(hasTrace && Self.isTraceName(pair.name)) {
      try add(pair.name, pair.value)
    }
    responseTopic = responseTopic ?? defaults.responseTopic
    correlationData = correlationData ?? defaults.correlationData
  }

  /// Checks what `add` cannot. Only properties that have passed may be encoded.
  public func validate() throws(Problem) {
    guard size <= Self.maximumSize else { throw Self.tooLarge }
    guard let topic = responseTopic else { return }
    if let error = Topic.validationError(topic.bytes) {
      throw Problem(.badRequest, "Invalid response topic: \(error.description).")
    }
    guard Self.isText(topic) else {
      throw Problem(.badRequest, "The response topic contains a character that MQTT clients may refuse.")
    }
  }

  private static func isTraceName(_ name: Bytes) -> Bool {
    traceNames.contains { known in known.withUTF8Buffer { known in name.withUnsafeBytes { $0.elementsEqual(known) } } }
  }

  /// Instrumented HTTP clients add a trace context to every request, also to those that publish no message.
  public var isOnlyTraceContext: Bool {
    responseTopic == nil && correlationData == nil && pairs.allSatisfy { Self.isTraceName($0.name) }
  }

  /// The event type of a CloudEvent whose publisher has set no other; empty if there is none.
  public var cloudEventType: Bytes {
    guard self["specversion"] != nil, let type = self["type"], (try? EventType.check(type.bytes)) != nil else {
      return Bytes()
    }
    return type
  }
}

extension ClientCommands {
  /// Publishes a message with properties that have passed `validate`.
  public func publish(_ message: inout NewMessage, with properties: MessageProperties) throws(Problem) {
    if properties.isEmpty { return try publish(&message) }
    if message.draft.flags.contains(.noMessage), !message.draft.flags.contains(.close) {
      if properties.isOnlyTraceContext { return try publish(&message) }
      // Subscribers do not see a record that only renews a lease.
      message.draft.flags.remove(.noMessage)
    }
    let takesType = message.type.isEmpty && message.draft.flags.isDisjoint(with: [.noMessage, .clear])
    let cloudEventType = properties.cloudEventType
    let ownType = message.type
    let otherType = cloudEventType.bytes
    let encoded = properties.encoded
    var complete = NewMessage(
      topic: message.topic, type: takesType ? otherType : ownType, contentType: message.contentType, key: message.key,
      properties: encoded.bytes, payload: message.payload)
    complete.draft = message.draft
    complete.number = message.number
    complete.expectedHead = message.expectedHead
    complete.expectsValue = message.expectsValue
    complete.predecessorKey = message.predecessorKey
    complete.continuesRequest = message.continuesRequest
    complete.endsRequest = message.endsRequest
    complete.owner = message.owner
    try publish(&complete)
  }
}

extension JSONBuilder {
  /// Adds `properties`, `responseTopic` and `correlationData`. A repeated name has an array of values.
  @inline(never) public mutating func members(ofPropertiesIn record: RecordView) {
    let properties = MessageProperties(record)
    if !properties.pairs.isEmpty { object("properties") { $0.members(grouping: properties.pairs) } }
    if let topic = properties.responseTopic { member("responseTopic", text: topic) }
    guard let data = properties.correlationData else { return }
    if UTF8Validator.isValid(data.bytes) { return member("correlationData", text: data) }
    plainText("correlationData_base64") { Base64.append(encoded: data.bytes, into: &$0) }
  }

  private mutating func members(grouping pairs: [(name: Bytes, value: Bytes)]) {
    var unwritten = Dictionary(grouping: pairs, by: \.name)
    for pair in pairs {
      guard let same = unwritten.removeValue(forKey: pair.name) else { continue }
      member(named: pair.name.text) { json in
        guard same.count > 1 else { return json.member(nil, text: pair.value) }
        json.array(nil) { list in for (_, value) in same { list.member(nil, text: value) } }
      }
    }
  }
}
