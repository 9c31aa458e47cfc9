internal import Core

/// An exact topic, URI template or URL pattern by which a subscriber or a token selects topics. Mercure 1.0 calls it a
/// matcher.
struct TopicSelector {
  /// The raw values are those of `match_type`. Mercure 0.x has only templates.
  enum Kind: String {
    case exact
    case urlPattern = "urlpattern"
    case template
  }

  let kind: Kind
  let text: Bytes
  let patterns: [TopicPattern]

  init(_ kind: Kind, _ text: Bytes) throws(TopicError) {
    self.kind = kind
    self.text = text
    do throws(TopicError) { patterns = try Self.patterns(kind, text) } catch {
      throw TopicError("'\(text.text.prefix(100))' cannot select topics: \(error)")
    }
  }

  private static func patterns(_ kind: Kind, _ text: Bytes) throws(TopicError) -> [TopicPattern] {
    if let error = Topic.validationError(Bytes(TopicEscape.escaped(text.array)).bytes) { throw error }
    if text == Bytes("*") { return [try TopicPattern([.variable(.anything)], syntax: .plain)] }
    switch kind {
    case .urlPattern: return try URLPattern.patterns(of: text)
    case .template where text.array.contains(UInt8(ascii: "{")):
      return try URITemplate.patterns(of: text) + [TopicPattern(exactly: text)]
    case .template, .exact: return [TopicPattern(exactly: text)]
    }
  }

  func isSame(as other: TopicSelector) -> Bool { kind == other.kind && text == other.text }

  /// Whether this selector matches every topic that `other` matches. In doubt, the answer is false.
  func covers(_ other: TopicSelector) -> Bool {
    if isSame(as: other) || text == Bytes("*") { return true }
    let isOneTopic = other.kind != .urlPattern && other.patterns.count == 1 && other.text != Bytes("*")
    return isOneTopic && matches(other.text.bytes)
  }

  func matches(_ topic: RawSpan) -> Bool { patterns.contains { $0.matches(topic) } }
}

/// The distinct selectors of one request, or of one action of a token.
struct SelectorList {
  private(set) var all: [TopicSelector] = []
  private var patternCount = 0
  private var byteCount = 0

  var isEmpty: Bool { all.isEmpty }
  var weight: Int { all.flatMap(\.patterns).reduce(0) { $0 + $1.weight } }
  /// Extra weight for lists with many variable patterns, each of which can scan the topic of every update. With it, a
  /// user's memory budget also limits this CPU work.
  var surcharge: Int {
    let count = all.flatMap(\.patterns).count(where: \.hasVariables)
    return max(0, count - MercureLimits.cheapPatterns) * MercureLimits.patternSurcharge
  }
  /// The same for equal lists, in any order. No selector contains a line break.
  var key: Bytes {
    Bytes(joining: all.map { Bytes("\($0.kind.rawValue) \($0.text.text)\n") }.sorted { $0.precedes($1) })
  }

  mutating func add(_ selector: TopicSelector) throws(TopicError) {
    patternCount += selector.patterns.count
    guard patternCount <= MercureLimits.patterns else {
      throw TopicError(
        "there are more than \(MercureLimits.patterns) selectors; one with variables counts several times")
    }
    byteCount += selector.text.count
    guard byteCount <= MercureLimits.selectorBytes else {
      throw TopicError("the selectors have more than \(MercureLimits.selectorBytes) bytes")
    }
    if !all.contains(where: selector.isSame) { all.append(selector) }
  }

  func matches(_ topic: RawSpan) -> Bool { all.contains { $0.matches(topic) } }
  func covers(_ other: SelectorList) -> Bool { other.all.allSatisfy { wanted in all.contains { $0.covers(wanted) } } }
}
