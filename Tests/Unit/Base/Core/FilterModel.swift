import Core

/// A simple, slow implementation of filters, to compare with: it splits both texts into levels and compares them in
/// order.
enum FilterModel {
  static func levels(_ name: String) -> [String] {
    name.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
  }

  static func matches(_ filter: String, _ topic: String) -> Bool { matches(levels(filter), levels(topic)) }

  static func matches(_ wanted: [String], _ levels: [String]) -> Bool {
    if levels[0].hasPrefix("$"), wanted[0] == "+" || wanted[0] == "#" { return false }
    for (index, level) in wanted.enumerated() {
      if level == "#" { return true }
      guard index < levels.count, level == "+" || level == levels[index] else { return false }
    }
    return wanted.count == levels.count
  }

  /// Returns a random topic of few levels with few names, so that many topics match. Some levels are empty or `$SYS`.
  static func topic(_ random: inout SeededGenerator) -> String {
    while true {
      let words = ["a", "b", "ab", "", "$SYS", "é"]
      let levels = (0...random.below(4)).map { _ in words[random.below(words.count)] }
      let name = levels.joined(separator: "/")
      if !name.isEmpty { return name }
    }
  }

  static func filter(_ random: inout SeededGenerator) -> String {
    while true {
      let words = ["a", "b", "ab", "", "$SYS", "+", "+", "é"]
      var levels = (0...random.below(4)).map { _ in words[random.below(words.count)] }
      if random.below(3) == 0 { levels[levels.count - 1] = "#" }
      let name = levels.joined(separator: "/")
      if !name.isEmpty { return name }
    }
  }
}
