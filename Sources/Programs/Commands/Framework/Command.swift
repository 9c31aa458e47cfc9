package import Configuration

/// A command of `tidings`. The parser, the help and the completions of the shells all come from this description.
package struct Command {
  let description: CommandDescription
  /// What follows the name in the list of all commands.
  let synopsis: String
  let summary: String
  let alias: String?
  /// The words that are allowed as the first operand.
  let words: [String]
  /// Runs the command. It also gets the errors that the parser has found.
  let run: (Arguments, [UsageError]) throws -> Int32

  package init(
    description: CommandDescription, synopsis: String, summary: String, alias: String? = nil, words: [String] = [],
    run: @escaping (Arguments, [UsageError]) throws -> Int32
  ) {
    self.description = description
    self.synopsis = synopsis
    self.summary = summary
    self.alias = alias
    self.words = words
    self.run = run
  }

  var name: String { String(description.name.dropFirst("tidings ".count)) }
  var names: [String] { [name] + (alias.map { [$0] } ?? []) }
}

extension Command {
  /// Creates a command that runs only if the parser has found no mistake.
  package init(
    _ description: CommandDescription, _ synopsis: String, _ summary: String, alias: String? = nil,
    words: [String] = [], _ run: @escaping (Arguments) throws -> Int32
  ) {
    self.init(description: description, synopsis: synopsis, summary: summary, alias: alias, words: words) {
      arguments, mistakes in
      if let first = mistakes.first { throw first }
      return try run(arguments)
    }
  }
}
