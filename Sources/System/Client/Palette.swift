/// The colours of text on a terminal.
public struct Palette: Sendable {
  private let isOn: Bool

  public init(isOn: Bool) { self.isOn = isOn }

  public static let plain = Palette(isOn: false)

  func heading(_ text: String) -> String { styled(text, 1) }
  func topic(_ text: String) -> String { styled(text, 36) }

  /// Green if all is well, red if something has failed, and yellow for the states in between.
  func state(_ text: String) -> String {
    switch text {
    case "healthy", "alive", "ok", "online": styled(text, 32)
    case "unavailable", "dead", "stalled", "failing": styled(text, 31)
    default: styled(text, 33)
    }
  }

  private func styled(_ text: String, _ code: Int) -> String {
    isOn && !text.isEmpty ? "\u{1b}[\(code)m\(text)\u{1b}[0m" : text
  }
}

extension String {
  /// The text with all characters escaped that control a terminal or the direction of writing, because clients choose
  /// names and payloads.
  ///
  /// The escapes are those of JSON, so a line of JSON keeps its meaning.
  public func printable(keeping kept: Set<Unicode.Scalar> = []) -> String {
    if utf8.allSatisfy({ $0 >= 0x20 && $0 < 0x7f }) { return self }
    var text = ""
    for scalar in unicodeScalars {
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
