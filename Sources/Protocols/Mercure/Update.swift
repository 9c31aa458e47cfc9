internal import Core
internal import EdgeKit
internal import ShardAPI

/// What a publisher posts.
struct Update {
  /// The properties of its records.
  enum Property {
    static var id: StaticString { "mercure-id" }
    static var retry: StaticString { "mercure-retry" }
    /// Each topic of an update that has several, in their order.
    static var topic: StaticString { "mercure-topic" }
  }

  /// In Mercure 1.0, the type of the hub's own events.
  static let reservedType = Bytes("mercure")

  private(set) var topics: [Bytes] = []
  let data: Bytes
  let isPrivate: Bool
  let type: Bytes
  let retry: Bytes?
  var id: Bytes?

  init(_ form: Form) throws(Problem) {
    let named = form.values("topic")
    guard (1...MercureLimits.topics).contains(named.count) else {
      throw Problem(.badRequest, "An update needs the field 'topic', 1 to \(MercureLimits.topics) times.")
    }
    data = form["data"] ?? Bytes()
    isPrivate = !form.values("private").isEmpty
    type = form["type"] ?? Bytes()
    retry = form["retry"]
    id = form["id"]
    for topic in named where !topics.contains(topic) { topics.append(topic) }
    if let topic = topics.first(where: { !$0.isEmpty && ReservedTopics.contains($0) }) {
      throw Problem(
        .badRequest,
        "The topic '\(topic.text.prefix(100))' is reserved. A topic cannot be '*', or a URL that leads to \(Hub.path).")
    }
    try EventType.check(type.bytes)
    guard type != Self.reservedType else { throw Problem(.badRequest, "The type 'mercure' is reserved for the hub.") }
    if let retry, !Self.isDelay(retry.bytes) { throw Problem(.badRequest, "'retry' must be a number of milliseconds.") }
    if let id, !EventID.isOfPublisher(id.bytes) { throw Problem(.badRequest, EventID.rule) }
  }

  static func isDelay(_ text: RawSpan) -> Bool {
    (1...MercureLimits.retryDigits).contains(text.byteCount)
      && text.endOfRun(from: 0, \.isDecimalDigit) == text.byteCount
  }

  func properties() throws(Problem) -> MessageProperties {
    var properties = MessageProperties()
    if let id { try properties.add(Bytes(Property.id.description), id) }
    if let retry { try properties.add(Bytes(Property.retry.description), retry) }
    if topics.count > 1 { try properties.add(Bytes(Property.topic.description), values: topics) }
    guard properties.size <= MessageProperties.maximumSize else {
      throw Problem(.contentTooLarge, "The topics of an update can have \(MessageProperties.maximumSize) bytes in all.")
    }
    return properties
  }
}
