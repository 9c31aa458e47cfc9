/// Text that is safe to show on a terminal, with its colours.
///
/// Clients choose names and payloads. So every way to create this text escapes the characters that control a terminal
/// or the direction of writing, and a colour can only be given as a `Style`. The escapes are those of JSON, so a line
/// of JSON keeps its meaning.
public struct TerminalText: Sendable {
  /// The numbers are those of the terminal's "select graphic rendition".
  public enum Style: Int, Sendable {
    case bold = 1
    case dim = 2
    case red = 31
    case green = 32
    case yellow = 33
    case cyan = 36
  }

  private var runs: [(text: String, style: Style?)]

  public static let lineBreak = TerminalText(lines: "\n")

  /// A part of one line. A line break in it is escaped too, so that a name cannot forge a line of its own.
  public init(_ text: String = "", _ style: Style? = nil) { runs = [(Self.escape(text, keeping: []), style)] }

  /// Text whose line breaks and tabs are intended.
  public init(lines: String) { runs = [(Self.escape(lines, keeping: ["\n", "\t"]), nil)] }

  /// Green if all is well, red if something has failed, and yellow for the states in between.
  init(state: String) {
    switch state {
    case "healthy", "alive", "ok", "online": self.init(state, .green)
    case "unavailable", "dead", "stalled", "failing": self.init(state, .red)
    default: self.init(state, .yellow)
    }
  }

  public init(joining parts: some Sequence<TerminalText>) { runs = parts.flatMap(\.runs) }

  init(spaces count: Int) { self.init(String(repeating: " ", count: max(0, count))) }

  public static func + (left: TerminalText, right: TerminalText) -> TerminalText { Self(joining: [left, right]) }
  public static func += (left: inout TerminalText, right: TerminalText) { left.runs += right.runs }

  /// The number of characters that a terminal shows.
  var width: Int { runs.reduce(0) { $0 + $1.text.count } }

  public var plain: String { rendered(withColour: false) }

  public func rendered(withColour: Bool) -> String {
    runs.map { text, style in
      guard withColour, let style, !text.isEmpty else { return text }
      return "\u{1b}[\(style.rawValue)m\(text)\u{1b}[0m"
    }.joined()
  }

  private static func escape(_ original: String, keeping kept: [Unicode.Scalar]) -> String {
    if original.utf8.allSatisfy({ $0 >= 0x20 && $0 < 0x7f }) { return original }
    var text = ""
    for scalar in original.unicodeScalars {
      switch scalar.value {
      case _ where kept.contains(scalar): text.unicodeScalars.append(scalar)
      case 0x0a: text += "\\n"
      case 0..<0x20, 0x7f...0x9f, 0x2028...0x202e, 0x2066...0x2069:
        text += "\\u" + String(0x10000 + scalar.value, radix: 16).dropFirst()
      default: text.unicodeScalars.append(scalar)
      }
    }
    return text
  }
}
