internal import Core
internal import JSON

/// What a token allows for one action.
///
/// ```
///   0.x  "mercure": {"publish": ["*"], "subscribe": ["/books/{id}"], "payload": …}
///   1.0  "authorization_details": [{"type": …, "actions": ["subscribe"], "topics": [{"match": "/books/1"}], "payload": …}]
/// ```
struct Claims {
  enum Action: String { case publish, subscribe }

  private static let detailType = "https://mercure.rocks/authorization-detail"

  private(set) var selectors = SelectorList()
  /// The error of the first selector that this hub cannot use. Such a selector allows nothing.
  private(set) var unusable: TopicError?
  private var payloads: [(selectors: [TopicSelector], json: Bytes?)] = []
  private var defaultPayload: Bytes?

  var isOfVersion1: Bool { !payloads.isEmpty }

  /// Those of a subscriber without a token.
  init() {}

  /// `text` is what `claims` were parsed from.
  init(_ claims: JSONValue, text: Bytes, for action: Action) throws(TopicError) {
    if let claim = claims["mercure"] ?? claims["https://mercure.rocks/"] {
      for entry in claim[action.rawValue]?.array ?? [] {
        guard let template = entry.string else { throw TopicError("'mercure.\(action)' must be an array of strings") }
        if let selector = compile(.template, template) { try selectors.add(selector) }
      }
      defaultPayload = Self.payload(of: claim, text)
    }
    for detail in claims["authorization_details"]?.array ?? [] where detail["type"]?.string == Self.detailType {
      guard claims["exp"] != nil else { throw TopicError("a token with 'authorization_details' needs 'exp'") }
      guard let actions = detail["actions"]?.array, let topics = detail["topics"]?.array, !actions.isEmpty,
        !topics.isEmpty, actions.allSatisfy({ $0.string != nil })
      else { throw TopicError("an authorization detail needs the lists 'actions' and 'topics'") }
      // A mistake makes the whole token invalid, also if it is about the other action.
      let matchers = try topics.map(Self.matcher)
      guard actions.contains(where: { $0.string == action.rawValue }) else { continue }
      let named = matchers.compactMap { compile($0.kind, $0.text) }
      for selector in named { try selectors.add(selector) }
      payloads.append((named, Self.payload(of: detail, text)))
    }
  }

  /// Returns nil for an unsupported selector, such as a regular expression, so that the token's other selectors still
  /// work.
  private mutating func compile(_ kind: TopicSelector.Kind, _ text: String) -> TopicSelector? {
    do throws(TopicError) { return try TopicSelector(kind, Bytes(text)) } catch {
      unusable = unusable ?? error
      return nil
    }
  }

  private static func matcher(_ entry: JSONValue) throws(TopicError) -> (kind: TopicSelector.Kind, text: String) {
    let type = entry["match_type"].map { $0.string ?? "" } ?? "exact"
    guard let text = entry["match"]?.string, let kind = TopicSelector.Kind(rawValue: type), kind != .template else {
      throw TopicError("each of 'topics' needs 'match', and its 'match_type' must be 'exact' or 'urlpattern'")
    }
    return (kind, text)
  }

  private static func payload(of object: JSONValue, _ text: Bytes) -> Bytes? {
    guard let payload = object["payload"], !payload.isNull else { return nil }
    var line = ByteBuffer()
    line.append(compacting: text.bytes.extracting(payload.range))
    return line.freeze()
  }

  /// What others are told about a subscription with this selector.
  func payload(for wanted: TopicSelector) -> Bytes? {
    let first = payloads.first { $0.selectors.contains { $0.covers(wanted) || $0.matches(wanted.text.bytes) } }
    return first?.json ?? defaultPayload
  }
}
