public import Core

/// The parsed arguments of a command: its options by name, and its operands in order.
public struct Arguments: Sendable {
  /// Each option's values in the order they were given. A switch has the value "on" or "off".
  public private(set) var values: [String: [String]] = [:]
  public private(set) var operands: [String] = []

  /// Parses `words`, which exclude the names of the program and the command, according to `command`.
  ///
  /// `--name value` and `--name=value` are equivalent. `--` ends the options. A single `-` is an operand.
  public init(reading words: [String], for command: CommandDescription) throws(UsageError) {
    var mistakes: [UsageError] = []
    self.init(reading: words, for: command, mistakes: &mistakes)
    if let first = mistakes.first { throw first }
  }

  /// Parses `words` and collects all mistakes instead of stopping at the first.
  public init(reading words: [String], for command: CommandDescription, mistakes: inout [UsageError]) {
    let hint =
      "run '\(command.name) \(command.options.allSatisfy(\.isCommon) ? "--help" : "--help-all")' for the list of options"
    let options = command.options + [CommandDescription.help]
    var rest = words[...]
    while let word = rest.popFirst() {
      guard word.hasPrefix("-"), word != "-" else {
        operands.append(word)
        continue
      }
      if word == "--" {
        operands += rest
        break
      }
      let parts = word.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
      let attached = parts.count > 1 ? String(parts[1]) : nil
      guard
        let option = options.first(where: {
          parts[0] == "--\($0.name)" || $0.letter.map { parts[0] == "-\($0)" } ?? false
        })
      else {
        let name = String(parts[0].drop { $0 == "-" })
        let near = NearestName.of(name, among: options.map(\.name))
        mistakes.append(UsageError("unknown option \(parts[0])", hint: near.map { "did you mean --\($0)?" } ?? hint))
        if attached == nil, let value = rest.first, !value.hasPrefix("-") { rest.removeFirst() }
        continue
      }
      if option.isSwitch {
        let value = attached ?? "on"
        guard let state = SwitchValue.parse(value) else {
          mistakes.append(
            UsageError(
              "--\(option.name) is a switch and cannot be '\(value)'",
              hint: "write --\(option.name), --\(option.name)=on or --\(option.name)=off"))
          continue
        }
        values[option.name, default: []].append(state ? "on" : "off")
      } else if let value = attached ?? rest.popFirst() {
        values[option.name, default: []].append(value)
      } else {
        mistakes.append(
          UsageError(
            "--\(option.name) needs a value", hint: "--\(option.name) \(option.placeholder ?? ""): \(option.help)"))
      }
    }
    // With --help, other mistakes do not matter.
    guard !has("help") else { return }
    if operands.count > command.operands.upperBound {
      mistakes.append(
        UsageError(
          "unexpected argument '\(operands[command.operands.upperBound])'",
          hint: "usage: \(command.name) \(command.synopsis)"))
    }
    if operands.count < command.operands.lowerBound {
      mistakes.append(UsageError("an argument is missing", hint: "usage: \(command.name) \(command.synopsis)"))
    }
  }

  /// The option's value. If the option was given several times, the last one counts.
  public func text(_ name: String) -> String? { values[name]?.last }

  /// All values of an option that can be repeated.
  public func texts(_ name: String) -> [String] { values[name] ?? [] }

  /// Whether a switch is on.
  public func has(_ name: String) -> Bool { text(name) == "on" }
}

/// The values that a switch accepts.
enum SwitchValue {
  static func parse(_ text: String) -> Bool? {
    switch text.lowercased() {
    case "on", "true", "yes", "1": true
    case "off", "false", "no", "0": false
    default: nil
    }
  }
}

extension Arguments {
  /// The option as a whole number within `range`.
  public func number(_ name: String, in range: ClosedRange<Int>) throws(UsageError) -> Int? {
    guard let text = text(name) else { return nil }
    return try OptionValue.number(text, in: range, of: "--\(name)")
  }

  /// The option as a number that can have a fraction.
  public func decimal(_ name: String, in range: ClosedRange<Double>) throws(UsageError) -> Double? {
    guard let text = text(name) else { return nil }
    guard let value = Double(text), range.contains(value) else {
      throw UsageError(
        "--\(name) cannot be '\(text)'", hint: "it must be a number from \(range.lowerBound) to \(range.upperBound)")
    }
    return value
  }

  /// The option as a duration, such as `30s`.
  public func duration(_ name: String, in range: ClosedRange<TimeSpan>) throws(UsageError) -> TimeSpan? {
    guard let text = text(name) else { return nil }
    return try OptionValue.duration(text, in: range, of: "--\(name)")
  }

  /// The option as a size in bytes, such as `256KiB`.
  public func size(_ name: String, in range: ClosedRange<Int>) throws(UsageError) -> Int? {
    guard let text = text(name) else { return nil }
    return try OptionValue.size(text, in: range, of: "--\(name)")
  }

  /// The option as one of several words.
  public func choice(_ name: String, of words: [String]) throws(UsageError) -> String? {
    guard let text = text(name) else { return nil }
    return try OptionValue.choice(text, of: words, for: "--\(name)")
  }
}
