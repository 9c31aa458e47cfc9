/// Decides whether one MQTT filter covers another: whether it matches every topic that the other one matches.
///
/// ```
///   allowed     wanted                 covered
///   a/#         a, a/b, a/+/c, a/#     yes    `#` also matches the parent level
///   a/+         a/b, a/+               yes
///   a/+         a/#, a/b/c             no
///   #           $SYS/x                 no     a wildcard at the first level does not match topics that begin with $
/// ```
///
/// A topic is a filter without wildcards, so this also decides whether a filter matches a topic.
public enum FilterCover {
  /// Both arguments must be valid filters: UTF-8, a wildcard is a whole level, `#` is the last level.
  public static func covers(_ allowed: RawSpan, _ wanted: RawSpan) -> Bool {
    var allowedLevels = Levels(allowed)
    var wantedLevels = Levels(wanted)
    var isFirst = true
    while true {
      let wantedLevel = wantedLevels.next()
      guard let allowedLevel = allowedLevels.next() else { return wantedLevel == nil }
      guard let wantedLevel else { return allowedLevel.isHash && allowedLevels.next() == nil }
      let isSystem = isFirst && wantedLevel.first == UInt8(ascii: "$")
      if allowedLevel.isHash { return !isSystem }
      if allowedLevel.isPlus {
        guard !isSystem else { return false }
        // Every topic has a first level, so `+/#` covers `#`. At deeper levels, `#` also matches the parent, and `+/#`
        // does not.
        if wantedLevel.isHash { return isFirst && allowedLevels.next()?.isHash == true }
      } else if !allowedLevel.isEqual(to: wantedLevel) {
        return false
      }
      isFirst = false
    }
  }

  /// Whether some topic can match both filters.
  static func overlap(_ one: RawSpan, _ other: RawSpan) -> Bool {
    guard Topic.isSystem(one) == Topic.isSystem(other) else { return false }
    var ones = Levels(one)
    var others = Levels(other)
    while true {
      let a = ones.next()
      let b = others.next()
      if a?.isHash == true || b?.isHash == true { return true }
      guard let a, let b else { return a == nil && b == nil }
      guard a.isPlus || b.isPlus || a.isEqual(to: b) else { return false }
    }
  }

  /// The length of the leading levels of `topic` that `prefix` matches, or nil. The prefix has no `#`.
  static func length(of prefix: RawSpan, in topic: RawSpan) -> Int? {
    var wanted = Levels(prefix)
    var levels = Levels(topic)
    var length = -1
    while let want = wanted.next() {
      guard let level = levels.next(), want.isPlus || want.isEqual(to: level) else { return nil }
      length += level.byteCount + 1
    }
    return length
  }

  public static func covers(_ allowed: String, _ wanted: String) -> Bool {
    allowed.withBytes { allowed in wanted.withBytes { covers(allowed, $0) } }
  }
}

/// Iterates over the levels of a topic or filter. `a//b` has an empty level in the middle.
private struct Levels: ~Escapable {
  private let text: RawSpan
  private var at = 0
  private var isDone = false

  @_lifetime(copy text)
  init(_ text: RawSpan) { self.text = text }

  @_lifetime(copy self)
  mutating func next() -> RawSpan? {
    guard !isDone else { return nil }
    var end = at
    while end < text.byteCount, text.byte(at: end) != UInt8(ascii: "/") { end &+= 1 }
    let level = text.extracting(at..<end)
    isDone = end == text.byteCount
    at = end + 1
    return level
  }
}

extension RawSpan {
  fileprivate var isHash: Bool { byteCount == 1 && byte(at: 0) == UInt8(ascii: "#") }
  fileprivate var isPlus: Bool { byteCount == 1 && byte(at: 0) == UInt8(ascii: "+") }
}
