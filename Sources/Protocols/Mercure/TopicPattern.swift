internal import Core

/// Literal text with variables: the compiled form of URI templates and URL patterns.
///
/// Matching never backtracks, and reads each byte of a topic at most twice. Usually the literal byte after a variable
/// shows where the variable ends. Other patterns use a `PatternAutomaton`.
struct TopicPattern {
  enum Syntax {
    /// A variable stands for whole escapes such as `%2F`, never for a part of one.
    case template
    /// The query and the fragment of a topic are left out of the comparison.
    case urlPattern
    case plain
  }

  enum Part {
    case text([UInt8])
    case variable(Alphabet, mayBeEmpty: Bool = true)
  }

  struct Step {
    let alphabet: Alphabet
    let mayBeEmpty: Bool
    /// Up to the next variable.
    var textAfter: [UInt8] = []

    fileprivate var hasClearEnd: Bool { textAfter.first.map { !alphabet.has($0) } ?? false }
  }

  /// The text before the first variable.
  private(set) var start: [UInt8] = []
  private var steps: [Step] = []
  /// The text after the last variable.
  private var end: [UInt8] = []
  private var syntax = Syntax.plain
  private var automaton: PatternAutomaton?

  init(exactly topic: Bytes) { start = topic.array }

  init(_ parts: [Part], syntax: Syntax) throws(TopicError) {
    self.syntax = syntax
    for part in parts {
      switch part {
      case .variable(let alphabet, let mayBeEmpty):
        if !steps.isEmpty { steps[steps.count - 1].textAfter = exchange(&end, with: []) }
        steps.append(Step(alphabet: alphabet, mayBeEmpty: mayBeEmpty))
      case .text(let text) where steps.isEmpty: start += text
      case .text(let text): end += text
      }
    }
    guard !steps.dropLast().allSatisfy(\.hasClearEnd) else { return }
    automaton = try PatternAutomaton(steps, keepsEscapes: syntax == .template)
  }

  var hasVariables: Bool { !steps.isEmpty }
  /// About the memory that it takes.
  var weight: Int {
    let tables = automaton == nil ? 0 : PatternAutomaton.weight
    return steps.reduce(192 + tables + start.count + end.count) { $0 + 64 + $1.textAfter.count }
  }

  func matches(_ topic: RawSpan) -> Bool {
    guard topic.has(start, at: 0) else { return false }
    let length = syntax == .urlPattern ? topic.endOfRun(from: start.count) { !$0.endsPath } : topic.byteCount
    let stop = length - end.count
    guard stop >= start.count, topic.has(end, at: stop) else { return false }
    let middle = topic.extracting(start.count..<stop)
    if let automaton {
      guard automaton.matches(middle) else { return false }
    } else {
      guard matchesStepByStep(middle) else { return false }
    }
    return syntax != .template || middle.hasOnlyWholeEscapes
  }

  private func matchesStepByStep(_ input: RawSpan) -> Bool {
    var at = 0
    for step in steps {
      let stop = step.alphabet == .anything ? input.byteCount : input.endOfRun(from: at, step.alphabet.has)
      guard stop >= at + (step.mayBeEmpty ? 0 : 1), input.has(step.textAfter, at: stop) else { return false }
      at = stop + step.textAfter.count
    }
    return at == input.byteCount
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
    outline += TopicEscape.escaped(end)
    if syntax == .urlPattern { outline.append(rest) }
    var levels: [[UInt8]] = []
    for level in outline.split(separator: .slash, omittingEmptySubsequences: false) {
      if level.contains(rest) { return levels + [[rest]] }
      levels.append(level.contains(one) ? [one] : Array(level))
    }
    return levels
  }
}

/// Expands a selector with optional parts into all of its variants without optional parts.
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
  static var percent: UInt8 { UInt8(ascii: "%") }

  var isDecimalDigit: Bool { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(self) }
  var endsPath: Bool { self == UInt8(ascii: "?") || self == UInt8(ascii: "#") }
  var isLetterOrDigit: Bool { isDecimalDigit || (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(self | 0x20) }

  func isOne(of characters: StaticString) -> Bool { characters.bytes.contains(self) }
}

extension RawSpan {
  func has(_ text: [UInt8], at start: Int) -> Bool {
    start + text.count <= byteCount && extracting(start..<start + text.count).isEqual(to: text.span.bytes)
  }

  /// Whether two hexadecimal digits follow each `%`.
  var hasOnlyWholeEscapes: Bool {
    for at in 0..<byteCount where byte(at: at) == .percent {
      guard at + 2 < byteCount, byte(at: at + 1).isHexadecimalDigit, byte(at: at + 2).isHexadecimalDigit else {
        return false
      }
    }
    return true
  }

  func endOfRun(from start: Int, _ belongs: (UInt8) -> Bool) -> Int {
    var at = start
    while at < byteCount, belongs(byte(at: at)) { at += 1 }
    return at
  }
}
