/// One option of a command: how it is parsed, and what `--help` prints.
public struct OptionDescription: Sendable {
  /// Without the dashes.
  public let name: String
  /// The name of the value in the help text; nil for a switch.
  public let placeholder: String?
  /// A short form of one letter.
  public let letter: Character?
  /// The default, as the help text shows it. Empty if there is none to show.
  public let defaultText: String
  public let help: String
  /// The help text lists the options with the same heading together.
  var heading = "Options"
  /// Whether `--help` shows the option. Otherwise only `--help-all` does.
  var isCommon = true

  public init(
    _ name: String, _ placeholder: String?, letter: Character? = nil, default defaultText: String = "", _ help: String
  ) {
    self.name = name
    self.placeholder = placeholder
    self.letter = letter
    self.defaultText = defaultText
    self.help = help
  }

  /// Creates a switch: an option without a value.
  public init(switch name: String, letter: Character? = nil, _ help: String) {
    self.init(name, nil, letter: letter, help)
  }

  public var isSwitch: Bool { placeholder == nil }
}

/// A command: how its arguments are parsed, and what `--help` prints.
public struct CommandDescription: Sendable {
  /// For example `tidings sub`.
  public let name: String
  /// What follows the name, for example `[OPTION…] FILTER…`.
  public let synopsis: String
  public let summary: String
  public let options: [OptionDescription]
  /// Paragraphs after the options.
  public let notes: [String]
  /// Examples, each a complete command line.
  public let examples: [String]
  /// How many operands the command takes.
  public let operands: ClosedRange<Int>

  public init(
    name: String, synopsis: String, summary: String, options: [OptionDescription], operands: ClosedRange<Int> = 0...0,
    notes: [String] = [], examples: [String] = []
  ) {
    self.name = name
    self.synopsis = synopsis
    self.summary = summary
    self.options = options
    self.operands = operands
    self.notes = notes
    self.examples = examples
  }

  public static let help = OptionDescription(switch: "help", letter: "h", "print this help and exit")
}

extension CommandDescription {
  /// Longer lines are wrapped at this column.
  private static let helpWidth = 100
  /// The column where descriptions begin, unless an option's name is too long.
  private static let helpColumn = 30

  /// The text of `--help`.
  public var helpText: String { helpText(of: options.filter(\.isCommon)) }
  /// The text of `--help-all`.
  public var fullHelpText: String { helpText(of: options) }

  private func helpText(of options: [OptionDescription]) -> String {
    var text = "\(summary)\n\nUsage: \(name) \(synopsis)\n"
    var unlisted = options + [CommandDescription.help]
    while let heading = unlisted.first?.heading {
      text += "\n\(heading):\n" + unlisted.filter { $0.heading == heading }.map(CommandDescription.helpLines).joined()
      unlisted.removeAll { $0.heading == heading }
    }
    for note in notes { text += "\n" + CommandDescription.fold(note, indentation: 0, column: 0) }
    if !examples.isEmpty { text += "\nExamples:\n" + examples.map { "  \($0)\n" }.joined() }
    return text
  }

  private static func helpLines(_ option: OptionDescription) -> String {
    var head = option.letter.map { "  -\($0), " } ?? "      "
    head += "--\(option.name)"
    if let placeholder = option.placeholder { head += " \(placeholder)" }
    var message = option.help
    if !option.defaultText.isEmpty { message += " (default: \(option.defaultText))" }
    if head.count + 2 > helpColumn { return head + "\n" + fold(message, indentation: helpColumn, column: 0) }
    return head + fold(message, indentation: helpColumn, column: head.count)
  }

  /// Wraps `text` at `helpWidth` and indents each line. The first line begins at `column`.
  private static func fold(_ text: String, indentation: Int, column: Int) -> String {
    var lines = String(repeating: " ", count: max(0, indentation - column))
    var width = max(indentation, column)
    var isFirstWord = true
    for word in text.split(separator: " ") {
      if !isFirstWord, width + 1 + word.count > helpWidth {
        lines += "\n" + String(repeating: " ", count: indentation)
        width = indentation
        isFirstWord = true
      }
      if !isFirstWord { lines += " " }
      width += word.count + (isFirstWord ? 0 : 1)
      lines += word
      isFirstWord = false
    }
    return lines + "\n"
  }
}
