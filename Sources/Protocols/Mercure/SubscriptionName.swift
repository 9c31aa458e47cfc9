internal import Core
internal import HTTP
internal import JSON

/// Names the subscriptions with one selector, or one of them: `[MATCH_TYPE/]SELECTOR[/SUBSCRIBER]`, percent-encoded.
/// Those of Mercure 0.x have no type.
struct SubscriptionName {
  static let root = Hub.path + "/subscriptions"
  static let context = "https://mercure.rocks/"

  let kind: TopicSelector.Kind
  let selector: Bytes
  var subscriber: Bytes?

  init(_ selector: TopicSelector) {
    kind = selector.kind
    self.selector = selector.text
  }

  /// Returns nil if the path is no name.
  init?(path: some Collection<UInt8>) {
    var parts: [Bytes] = []
    for level in path.split(separator: .slash, omittingEmptySubsequences: false) {
      let text = Bytes(Array(level))
      var plain = ByteBuffer()
      guard !text.isEmpty, PercentCoding.decode(0..<text.count, in: text.bytes, into: &plain) else { return nil }
      parts.append(plain.freeze())
    }
    kind = parts.count > 1 ? TopicSelector.Kind(rawValue: parts[0].text) ?? .template : .template
    if kind != .template { parts.removeFirst() }
    guard parts.count <= 2 else { return nil }
    selector = parts[0]
    subscriber = parts.dropFirst().first
  }

  /// Reads the topic of a roster.
  init?(roster topic: Bytes, subscriber: Bytes) {
    let levels = topic.array.split(separator: .slash, maxSplits: 2)
    self.init(path: levels.last ?? [])
    self.subscriber = subscriber
  }

  var isOfVersion1: Bool { kind != .template }
  /// Without the subscriber.
  var path: Bytes { Bytes((isOfVersion1 ? "\(kind.rawValue)/" : "") + Self.encoded(selector)) }
  var id: String { "\(Self.root)/\(path.text)" + (subscriber.map { "/" + Self.encoded($0) } ?? "") }

  private static func encoded(_ text: Bytes) -> String {
    var buffer = ByteBuffer()
    PercentCoding.encode(queryPart: text.bytes, into: &buffer)
    return buffer.freeze().text
  }

  /// The fields of a subscription in an event or a list.
  func describe(isActive: Bool, payload: Bytes, to json: inout JSONBuilder) {
    if !isOfVersion1 { json.member("@context", Self.context) }
    json.member("id", id)
    json.member("type", isOfVersion1 ? "subscription" : "Subscription")
    if let subscriber { json.member("subscriber", text: subscriber) }
    json.member(isOfVersion1 ? "match" : "topic", text: selector)
    if isOfVersion1 { json.member("match_type", kind.rawValue) }
    json.member("active", isActive)
    if !payload.isEmpty { json.member("payload", json: payload) }
  }

  /// Turns the levels of a filter for `id` into those of one for `path`. Returns nil if it matches no ID.
  static func levels(ofEventsMatching levels: [[UInt8]]) -> [[UInt8]]? {
    let all = Array("#".utf8)
    var rest = levels[...]
    for expected in root.utf8.split(separator: .slash, omittingEmptySubsequences: false) {
      guard let level = rest.popFirst() else { return nil }
      if level == all { return [all] }
      guard level.elementsEqual(expected) || level.elementsEqual("+".utf8) else { return nil }
    }
    if rest.last == all { return Array(rest) }
    return rest.count > 1 ? Array(rest.dropLast()) : nil
  }
}
