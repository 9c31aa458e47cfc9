/// A topic or a filter. A node compares bytes, but Swift counts "é" and "e" with a combining accent as equal strings.
struct Topic: Hashable, Sendable {
  let text: String

  init(_ text: String) { self.text = text }

  static func == (one: Topic, other: Topic) -> Bool { one.text.utf8.elementsEqual(other.text.utf8) }

  var hasWildcard: Bool { text.utf8.contains { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") } }

  /// `+` matches one level, and `#` all remaining ones. At the first level, neither matches a topic that begins with
  /// `$`.
  func matches(_ topic: Topic) -> Bool {
    let isReserved = topic.text.utf8.first == UInt8(ascii: "$")
    if isReserved, text.utf8.first != topic.text.utf8.first { return false }
    var levels = topic.levels[...]
    for wanted in self.levels {
      if wanted.elementsEqual("#".utf8) { return true }
      guard let level = levels.popFirst(), wanted.elementsEqual("+".utf8) || wanted.elementsEqual(level) else {
        return false
      }
    }
    return levels.isEmpty
  }

  private var levels: [Substring.UTF8View] {
    text.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
  }
}
