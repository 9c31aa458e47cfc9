import OutgoingHTTP
import Configuration
import Glibc
import JSON
import Terminal

/// `tidings context`: saves addresses and credentials, so that other commands need no options.
enum ContextCommand {
  static var command: Command {
    Command(
      "context", "save the address of a cluster and your credentials",
      about: "Save the address of a cluster and your credentials under a name. Other commands use the current context.",
      actions: [
        Action("list") { arguments, _ in try list(arguments) },
        Action("save", "NAME", options: NodeConnection.settings) { try save($1[0], $0) },
        Action("use", "NAME") { arguments, names in
          var file = try ContextFile()
          return try use(names[0], in: &file, arguments)
        },
        Action("delete", "NAME") { arguments, names in
          var file = try ContextFile()
          _ = try file.context(named: names[0])
          file.contexts[names[0]] = nil
          if file.current == names[0] { file.current = nil }
          try file.write()
          return Output.done("'\(names[0])' was deleted", arguments) { $0.member("deleted", names[0]) }
        },
      ], options: [Output.option],
      notes: [
        "'save' also makes the context the current one. Contexts are stored in ~/.config/tidings/contexts.json, with their tokens and passwords. "
          + "Only you can read the file. A command with --url or TIDINGS_URL does not use the current context."
      ],
      examples: [
        "tidings context save production --url https://tidings.example --user ann",
        "tidings status --context production",
      ])
  }

  /// Prints no secrets.
  private static func list(_ arguments: Arguments) throws -> Int32 {
    let file = try ContextFile()
    var table = TextTable(["name", "url", "credentials", "current"])
    for (name, context) in file.sorted {
      let credentials = context.user.map { "password of \($0)" } ?? (context.token == nil ? "none" : "token")
      table.add([name, context.url ?? "", credentials, name == file.current ? "yes" : ""])
      Output.result("", arguments) {
        $0.member("name", name)
        $0.member("url", context.url ?? "")
        $0.member("credentials", credentials)
        $0.member("current", name == file.current)
      }
    }
    guard !arguments.has("json") else { return ExitCode.ok }
    if table.rows.isEmpty {
      Console.printNotice("no contexts found")
    } else {
      Console.print(table.text)
    }
    return ExitCode.ok
  }

  private static func save(_ name: String, _ arguments: Arguments) throws -> Int32 {
    guard !name.isEmpty else { throw UsageError("the name is empty") }
    var file = try ContextFile()
    var context = Context(options: arguments).completed(by: .variables)
    let node = try NodeConnection(context)
    context.url = "\(node.server)"
    // Later commands run in other directories.
    if let ca = context.ca, let path = realpath(ca, nil) {
      context.ca = String(cString: path)
      free(path)
    }
    context.password = nil
    if case .password(_, let password) = node.credentials {
      context.password = password
      context.token = nil
    }
    file.contexts[name] = context
    return try use(name, in: &file, arguments)
  }

  private static func use(_ name: String, in file: inout ContextFile, _ arguments: Arguments) throws -> Int32 {
    let url = try file.context(named: name).url ?? ""
    file.current = name
    try file.write()
    if Context.variables.url != nil {
      Console.show(
        warning: "commands do not use the current context while TIDINGS_URL is set",
        hint: "unset it, or add --context \(name)")
    }
    return Output.done("the current context is '\(name)', at \(url)", arguments) { $0.member("current", name) }
  }
}
