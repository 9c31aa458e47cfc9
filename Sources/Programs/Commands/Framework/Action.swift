import Configuration

/// A subcommand, chosen by the first operand: `reset` in `tidings consumers reset NAME`.
struct Action {
  let name: String
  /// For example `NAME [FILTER…]`. It also decides how many operands the action accepts.
  let synopsis: String
  let options: [OptionDescription]
  /// Gets the operands after the name.
  let run: (Arguments, [String]) throws -> Int32

  init(
    _ name: String, _ synopsis: String = "", options: [OptionDescription] = [],
    run: @escaping (Arguments, [String]) throws -> Int32
  ) {
    self.name = name
    self.synopsis = synopsis
    self.options = options
    self.run = run
  }

  fileprivate var usage: String { synopsis.isEmpty ? name : "\(name) \(synopsis)" }

  fileprivate func accepts(operands count: Int) -> Bool {
    let words = synopsis.split(separator: " ")
    return count >= words.count { !$0.hasPrefix("[") } && (count <= words.count || synopsis.contains("…"))
  }

  fileprivate func has(option name: String) -> Bool { options.contains { $0.name == name } }
}

extension Command {
  /// Creates a command that has several actions. Without an operand, it runs the first one. `options` apply to all of
  /// them.
  init(
    _ name: String, _ summary: String, about: String, actions: [Action],
    options: [OptionDescription] = NodeConnection.options, notes: [String] = [], examples: [String]
  ) {
    func users(of option: String) -> String {
      actions.filter { $0.has(option: option) }.map(\.name).joined(separator: ", ")
    }
    var particular: [OptionDescription] = []
    for option in actions.flatMap(\.options) where !particular.contains(where: { $0.name == option.name }) {
      let help = "with \(users(of: option.name)): \(option.help)"
      particular.append(
        OptionDescription(option.name, option.placeholder, letter: option.letter, default: option.defaultText, help))
    }
    let usages = actions.enumerated().map { $0 == 0 ? "[\($1.usage)]" : $1.usage }
    let description = CommandDescription(
      name: "tidings \(name)",
      synopsis: usages.map { $0 + " [OPTION…]" }.joined(separator: "\n       tidings \(name) "), summary: about,
      options: particular + options, operands: 0...Int.max, notes: notes, examples: examples)
    let words = actions.map(\.name)
    self.init(description, "", summary, words: words) { [particular] arguments in
      let word = arguments.operands.first ?? words[0]
      guard let action = actions.first(where: { $0.name == word }) else {
        let near = NearestName.of(word, among: words)
        throw UsageError(
          "unknown action '\(word)'",
          hint: near.map { "did you mean '\($0)'?" } ?? "choose one of \(words.joined(separator: ", "))")
      }
      let operands = Array(arguments.operands.dropFirst())
      guard action.accepts(operands: operands.count) else {
        throw UsageError(
          "'\(word)' takes \(action.synopsis.isEmpty ? "no argument" : action.synopsis)",
          hint: "usage: tidings \(name) \(action.usage)")
      }
      for option in particular where arguments.text(option.name) != nil && !action.has(option: option.name) {
        throw UsageError(
          "--\(option.name) cannot be used with '\(word)'", hint: "it is an option of \(users(of: option.name))")
      }
      return try action.run(arguments, operands)
    }
  }
}
