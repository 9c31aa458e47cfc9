internal import Core
internal import EdgeKit
internal import JSON
internal import ShardAPI

/// The location of one event and its fields in the body of a batch.
///
/// Most events are *plain*: they have only a topic, data, a type, a key and `ifStored`, and their strings contain no escapes. Plain
/// events are published straight from the body, because decoding them into an `EventDraft` would double the cost of a
/// message. All other events go through `EventDraft`, including invalid ones, for which it has the error messages.
struct BatchEvent {
  private static let jsonType = Bytes("application/json")

  var range: Range<Int>
  private(set) var topic = 0..<0
  private var type = 0..<0
  private var key = 0..<0
  private var predecessorKey: Range<Int>?
  private var data: Range<Int>?
  private var isJSON = false
  private var needsDecoding = false

  init(range: Range<Int> = 0..<0) { self.range = range }

  init(line: Range<Int>, of body: RawSpan) {
    range = line
    let text = body.extracting(line)
    let isValid = JSONValidator.isValid(text) { add($0, isEscaped: $1, in: text, at: line.lowerBound) }
    if !isValid { needsDecoding = true }
  }

  /// `text` begins at `origin` in the body.
  mutating func add(_ member: JSONMember, isEscaped: Bool, in text: RawSpan, at origin: Int = 0) {
    if isEscaped || member.nameIsEscaped { needsDecoding = true }
    guard !needsDecoding else { return }
    let isString = member.kind == .string
    let quote = isString ? 1 : 0
    let value = origin + member.value.lowerBound + quote..<origin + member.value.upperBound - quote
    if isString, JSONText.member(member, in: text, isNamed: "topic") {
      topic = value
    } else if data == nil, JSONText.member(member, in: text, isNamed: "data") {
      data = value
      isJSON = !isString
    } else if isString, JSONText.member(member, in: text, isNamed: "key") {
      key = value
    } else if isString, JSONText.member(member, in: text, isNamed: "ifStored") {
      predecessorKey = value
    } else if isString, JSONText.member(member, in: text, isNamed: "type") {
      type = value
    } else {
      needsDecoding = true
    }
  }

  /// Returns false if the event is not plain, and then does nothing.
  func publishIfPlain(from body: RawSpan, by client: Client, as number: UInt32) throws(Problem) -> Bool {
    guard !needsDecoding, let data, key.count <= RequestLimits.keyLength,
      Topic.validationError(body.extracting(topic)) == nil,
      type.isEmpty || (try? EventType.check(body.extracting(type))) != nil
    else { return false }
    let contentType = isJSON ? Self.jsonType : Bytes()
    var message = NewMessage(
      topic: body.extracting(topic), type: body.extracting(type), contentType: contentType.bytes,
      key: body.extracting(key), payload: body.extracting(data))
    // A JSON string without escapes is UTF-8 without control characters.
    message.draft.flags = isJSON ? [.text, .json] : .text
    message.number = number
    if let predecessorKey { message.predecessorKey = Bytes(copying: body.extracting(predecessorKey)) }
    try client.publish(&message)
    return true
  }
}
