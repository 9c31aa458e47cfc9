internal import Core

/// Text with variables, to which URI templates and URL patterns are compiled.
///
/// The byte after each variable shows where it ends, and the last one reaches up to the final text. So a match reads a
/// topic once, and no pattern can make it backtrack.
struct TopicPattern {
  /// The bytes that a variable stands for.
  enum Alphabet {
    /// What RFC 6570 leaves of a value or a list: unreserved characters, escapes and commas.
    case value
    /// Values with slashes between them.
    case path
    /// Values with `=` and `&` between them.
    case query
    /// Everything but a slash.
    case segment
    case anything

    func contains(_ byte: UInt8) -> Bool {
      if self == .anything || byte.isLetterOrDigit { return true }
      switch Unicode.Scalar(byte) {
      case "-", ".", "_", "~", "%", ",": return true
      case "/": return self == .path
      case "=", "&": return self == .query || self == .segment
      default: return self == .segment
      }
    }
  }

  enum Part {
    case text([UInt8])
    case variable(Alphabet, mayBeEmpty: Bool = true)
  }

  private struct Step {
    let alphabet: Alphabet
    let mayBeEmpty: Bool
    var textAfter: [UInt8] = []
  }

  /// The text before the first variable.
  private(set) var start: [UInt8] = []
  private var steps: [Step] = []
  /// Whether the query and the fragment of a topic are left out of the comparison.
  private var ignoresQuery = false

  init(exactly topic: Bytes) { start = topic.array }

  init(_ parts: [Part], ignoresQuery: Bool = false) throws(TopicError) {
    self.ignoresQuery = ignoresQuery
    for part in parts {
      switch part {
      case .variable(let alphabet, let mayBeEmpty): steps.append(Step(alphabet: alphabet, mayBeEmpty: mayBeEmpty))
      case .text(let text) where steps.isEmpty: start += text
      case .text(let text): steps[steps.count - 1].textAfter += text
      }
    }
    for step in steps.dropLast() where step.textAfter.first.map(step.alphabet.contains) ?? true {
      throw TopicError(
        "it is not clear where a variable ends, so matching would be slow; put a '/' between two variables, and let only the last one span slashes"
      )
    }
  }

  var hasVariables: Bool { !steps.isEmpty }
  /// About the memory that it takes.
  var weight: Int { steps.reduce(128 + start.count) { $0 + 64 + $1.textAfter.count } }

  func matches(_ whole: RawSpan) -> Bool {
    guard whole.has(start, at: 0) else { return false }
    let end = ignoresQuery ? whole.endOfRun(from: start.count) { !$0.endsPath } : whole.byteCount
    let topic = whole.extracting(0..<end)
    var at = start.count
    for index in steps.indices {
      let step = steps[index]
      var stop = step.alphabet == .anything ? end : topic.endOfRun(from: at, step.alphabet.contains)
      if index == steps.count - 1 { stop = min(stop, end - step.textAfter.count) }
      guard stop >= at + (step.mayBeEmpty ? 0 : 1), topic.has(step.textAfter, at: stop) else { return false }
      at = stop + step.textAfter.count
    }
    return at == end
  }

  /// The levels of a filter that matches at least the escaped form of all matching topics.
  var filterLevels: [[UInt8]] {
    let one = UInt8(ascii: "+")
    let rest = UInt8(ascii: "#")
    var outline = TopicEscape.escaped(start)
    for step in steps {
      outline.append(step.alphabet.contains(.slash) ? rest : one)
      outline += TopicEscape.escaped(step.textAfter)
    }
    if ignoresQuery { outline.append(rest) }
    var levels: [[UInt8]] = []
    for level in outline.split(separator: .slash, omittingEmptySubsequences: false) {
      if level.contains(rest) { return levels + [[rest]] }
      levels.append(level.contains(one) ? [one] : Array(level))
    }
    return levels
  }
}

/// All ways to write a selector that has optional parts.
struct Spellings {
  typealias Spelling = [TopicPattern.Part]

  private(set) var all: [Spelling] = [[]]

  mutating func append(_ parts: Spelling) { for index in all.indices { all[index] += parts } }

  mutating func append(oneOf choices: [Spelling]) throws(TopicError) {
    if choices.count == 1 { return append(choices[0]) }
    guard all.count * choices.count <= 1 << MercureLimits.optionalParts else {
      throw TopicError("it has more than \(MercureLimits.optionalParts) optional parts")
    }
    all = all.flatMap { start in choices.map { start + $0 } }
  }
}

extension UInt8 {
  static var slash: UInt8 { UInt8(ascii: "/") }

  var isDecimalDigit: Bool { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(self) }
  var endsPath: Bool { self == UInt8(ascii: "?") || self == UInt8(ascii: "#") }
  var isLetterOrDigit: Bool { isDecimalDigit || (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(self | 0x20) }

  func isOne(of characters: StaticString) -> Bool { characters.withUTF8Buffer { $0.contains(self) } }
}

extension RawSpan {
  func has(_ text: [UInt8], at start: Int) -> Bool {
    start + text.count <= byteCount && extracting(start..<start + text.count).isSame(as: text.span.bytes)
  }

  func isSame(as other: RawSpan) -> Bool { withUnsafeBytes { own in other.withUnsafeBytes { own.isEqual(to: $0) } } }

  func endOfRun(from start: Int, _ belongs: (UInt8) -> Bool) -> Int {
    var at = start
    while at < byteCount, belongs(byte(at: at)) { at += 1 }
    return at
  }
}
