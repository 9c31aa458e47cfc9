public import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
public import ShardAPI

/// A message to publish that was received as JSON, in a batch or over a WebSocket.
public struct EventDraft {
  var topic = Bytes()
  var type = ""
  var contentType = ""
  var key = ""
  public var payload = Bytes() { didSet { isValidated = false } }
  /// Whether the payload was read as JSON already.
  private var isValidated = false
  var isJSON = false
  var retain = false
  var isStored = true
  /// Whether the message is the last one of its topic. Without data, it only closes the topic.
  var closesTopic = false
  /// Whether the event clears the topic's current value. It then has no data.
  var clearsValue = false
  var timeToLive: UInt32 = 0
  var version: TopicVersion?
  var predecessorKey: Bytes?
  /// Without data and type, the event only renews this lease.
  var lease: Lease?
  var properties = MessageProperties()

  /// The size of the parts that the client controls freely: the payload and the properties.
  public var size: Int { payload.count + properties.size }

  /// Decodes the object in `range` of `input`. Unknown members are properties, like the attributes of a CloudEvent. It
  /// ignores what the node adds to an event, such as `position` and `sender`, so a client can publish a received event
  /// again.
  public static func decode(
    _ input: RawSpan, _ range: Range<Int>, isLine: Bool, defaults: MessageProperties = MessageProperties()
  ) -> Result<
    EventDraft, Problem
  > {
    var event = EventDraft()
    var hasTopic = false
    var hasData = false
    // A string exactly as in the input. It becomes the payload if the content type is JSON.
    var quoted: Range<Int>?
    var isCloudEvent = false
    // The members that the node adds to an event. A CloudEvent can have attributes with the same names.
    var nodeMembers: [(name: String, member: JSONMember)] = []
    do throws(JSONError) {
      if isLine, let error = JSONValidator.validate(input.extracting(range)) {
        return .failure(Problem(.badRequest, "This line is not JSON: \(error.description)."))
      }
      guard firstKind(input, range) == .object else {
        return .failure(Problem(.badRequest, "An event must be a JSON object."))
      }
      var members = JSONObjectReader(input, in: range)
      while let member = try members.next() {
        switch try JSONText.name(of: member, in: input) {
        case "topic":
          guard member.kind == .string else { return .failure(Problem(.badRequest, "'topic' must be a string.")) }
          event.topic = try JSONText.bytes(input, member.value)
          hasTopic = true
        case "specversion":
          let version = member.kind == .string ? try JSONText.string(input, member.value) : input.text(member.value)
          guard version == "1.0" else {
            return .failure(
              Problem(
                .badRequest,
                "Version '\(version.prefix(16))' is not supported. 'specversion' must be \"1.0\" or omitted."))
          }
          isCloudEvent = true
        case "type":
          guard member.kind == .string else { return .failure(Problem(.badRequest, "'type' must be a string.")) }
          event.type = try JSONText.string(input, member.value)
        case "datacontenttype":
          guard member.kind == .string else {
            return .failure(Problem(.badRequest, "'datacontenttype' must be a string."))
          }
          event.contentType = try JSONText.string(input, member.value)
        case "key":
          guard member.kind == .string else { return .failure(Problem(.badRequest, "'key' must be a string.")) }
          event.key = try JSONText.string(input, member.value)
        case "ifStored":
          guard member.kind == .string else { return .failure(Problem(.badRequest, "'ifStored' must be a string.")) }
          event.predecessorKey = try JSONText.bytes(input, member.value)
        case "retain":
          guard member.kind == .boolean else {
            return .failure(Problem(.badRequest, "'retain' must be true or false."))
          }
          event.retain = input.byte(at: member.value.lowerBound) == UInt8(ascii: "t")
        case "stored":
          guard member.kind == .boolean else {
            return .failure(Problem(.badRequest, "'stored' must be true or false."))
          }
          event.isStored = input.byte(at: member.value.lowerBound) == UInt8(ascii: "t")
        case "close":
          guard member.kind == .boolean else { return .failure(Problem(.badRequest, "'close' must be true or false.")) }
          event.closesTopic = input.byte(at: member.value.lowerBound) == UInt8(ascii: "t")
        case "ttl":
          guard member.kind == .string else {
            return .failure(Problem(.badRequest, "'ttl' must be a string such as \"30s\"."))
          }
          switch RequestValueParser.timeToLive(try JSONText.string(input, member.value)) {
          case .success(let milliseconds): event.timeToLive = milliseconds
          case .failure(let error): return .failure(Problem(.badRequest, "'ttl': \(error.description)"))
          }
        case "lease":
          guard member.kind == .string, let lease = RequestValueParser.lease(try JSONText.string(input, member.value))
          else {
            return .failure(Problem(.badRequest, RequestValueParser.leaseRule("'lease'")))
          }
          event.lease = lease
        case "ifMatch":
          guard
            let version = TopicVersion(
              parsing: member.kind == .string ? try JSONText.string(input, member.value) : input.text(member.value))
          else {
            return .failure(Problem(.badRequest, "'ifMatch' must be the topic's version or its newest offset."))
          }
          event.version = version
        case "data":
          guard !hasData else {
            return .failure(Problem(.badRequest, "An event can have 'data' or 'data_base64', but not both."))
          }
          hasData = true
          if member.kind == .string {
            event.payload = try JSONText.bytes(input, member.value)
            quoted = member.value
          } else {
            event.payload = Bytes(copying: input.extracting(member.value))
            event.isJSON = true
            event.isValidated = true
          }
        case "data_base64":
          guard !hasData else {
            return .failure(Problem(.badRequest, "An event can have 'data' or 'data_base64', but not both."))
          }
          hasData = true
          var buffer = ByteBuffer()
          guard member.kind == .string else { return .failure(Problem(.badRequest, "'data_base64' must be a string.")) }
          let text = try JSONText.bytes(input, member.value)
          guard Base64.append(decoded: text.bytes, into: &buffer) else {
            return .failure(Problem(.badRequest, "'data_base64' is not valid base64."))
          }
          event.payload = buffer.freeze()
        case "op", "ref": break
        case let name where ["position", "time", "id", "sender", "retained"].contains(name):
          nodeMembers.removeAll { $0.name == name }
          nodeMembers.append((name, member))
        case let name:
          do throws(Problem) { try event.properties.read(member, named: name, in: input) } catch {
            return .failure(error)
          }
        }
      }
    } catch {
      return .failure(Problem(.badRequest, "The event is not JSON: \(error.description)."))
    }
    guard hasTopic else { return .failure(Problem(.badRequest, "The event has no 'topic'.")) }
    if let quoted, event.hasJSONContentType { event.payload = Bytes(copying: input.extracting(quoted)) }
    // In a received event, `id` is that of a worker's subscription, and `time` is the node's.
    let hasPosition = nodeMembers.contains { $0.name == "position" }
    for (name, member) in nodeMembers
    where isCloudEvent || (!hasPosition && (name == "id" || (name == "time" && event.isStored))) {
      do throws(Problem) { try event.properties.read(member, named: name, in: input) } catch { return .failure(error) }
    }
    do throws(Problem) {
      if isCloudEvent { try event.properties.completeCloudEvent(type: event.type) }
      // Check the size before adding the defaults too, because that bounds the work of adding them.
      try event.properties.validate()
      try event.properties.add(defaults: defaults)
      try event.properties.validate()
    } catch {
      return .failure(error)
    }
    return event.validated()
  }

  public func publish(by client: Client, as number: UInt32) throws(Problem) {
    let topic = topic
    let type = Bytes(type)
    let contentType = Bytes(contentType)
    let key = Bytes(key)
    let payload = payload
    var message = NewMessage(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, key: key.bytes, payload: payload.bytes)
    message.draft.flags = clearsValue ? [.clear, .text] : payloadFlags.union(retain ? .retain : [])
    if !isStored { message.draft.flags.insert(.unstored) }
    let hasMessage = retain || clearsValue || payload.count > 0 || !type.isEmpty
    if closesTopic { message.draft.close(hasMessage: hasMessage) }
    if let lease { message.draft.renew(lease, hasMessage: hasMessage) }
    message.draft.timeToLiveMilliseconds = timeToLive
    message.number = number
    message.expectedHead = version?.head
    message.expectsValue = version?.expectsValue == true
    message.predecessorKey = predecessorKey
    try client.publish(&message, with: properties)
  }

  private var payloadFlags: RecordFlags {
    isValidated && isJSON ? [.text, .json] : RecordFlags(payload: payload.bytes, isJSON: isJSON)
  }

  private var hasJSONContentType: Bool {
    let value = Bytes(contentType)
    return !contentType.isEmpty && MediaType.isJSON(0..<value.count, in: value.bytes)
  }

  private func validated() -> Result<EventDraft, Problem> {
    if let problem = Topic.validationError(topic.bytes) {
      return .failure(Problem(.badRequest, "Invalid topic: \(problem.description)."))
    }
    var event = self
    do throws(Problem) { if !type.isEmpty { try event.applyType() } } catch {
      return .failure(Problem(.badRequest, "'type': \(error.detail)"))
    }
    if event.contentType.isEmpty {
      // JSON that is not a string is published as JSON.
      if isJSON { event.contentType = "application/json" }
    } else {
      let value = Bytes(contentType)
      guard contentType.utf8.count <= RequestLimits.contentTypeLength,
        MediaType.isWellFormed(0..<value.count, in: value.bytes)
      else {
        return .failure(Problem(.badRequest, "'datacontenttype' is not a valid media type. Example: application/json."))
      }
      event.isJSON = MediaType.isJSON(0..<value.count, in: value.bytes)
    }
    guard !key.utf8.contains(0) else { return .failure(Problem(.badRequest, "'key' must not contain U+0000.")) }
    guard predecessorKey?.withUnsafeBytes({ $0.contains(0) }) != true else {
      return .failure(Problem(.badRequest, "'ifStored' must not contain U+0000."))
    }
    guard key.utf8.count <= RequestLimits.keyLength else {
      return .failure(Problem(.badRequest, "'key' can have at most \(RequestLimits.keyLength) bytes."))
    }
    return .success(event)
  }

  /// Handles the reserved types that publishers can cause, such as closing a topic, by applying their effect. A client
  /// can thus republish any such event that it has received.
  private mutating func applyType() throws(Problem) {
    let type = Bytes(self.type)
    func isType(_ name: StaticString) -> Bool {
      type.withUnsafeBytes { bytes in name.withUTF8Buffer { bytes.elementsEqual($0) } }
    }
    guard isType(EventType.closed) || isType(EventType.cleared) || EventType.isAnnouncement(type.bytes) else {
      return try EventType.check(type.bytes)
    }
    guard payload.isEmpty, !retain else {
      throw Problem(.badRequest, "An event of type '\(self.type)' can have neither data nor 'retain'.")
    }
    if EventType.isAnnouncement(type.bytes) { return }
    if isType(EventType.closed) { closesTopic = true } else { clearsValue = true }
    self.type = ""
    contentType = ""
    timeToLive = 0
  }

  private static func firstKind(_ input: RawSpan, _ range: Range<Int>) -> JSONKind? {
    var at = range.lowerBound
    while at < range.upperBound, input.byte(at: at) <= 0x20 { at += 1 }
    return at < range.upperBound && input.byte(at: at) == UInt8(ascii: "{") ? .object : nil
  }
}
