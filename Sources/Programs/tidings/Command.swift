import Client
import Configuration
import Node
import Terminal

/// A command of `tidings`. The parser, the help and the completions of the shells all come from this description.
struct Command {
  let description: CommandDescription
  /// What follows the name in the list of all commands.
  let synopsis: String
  let summary: String
  var alias: String?
  /// The fixed words of which the first operand is one.
  var words: [String] = []
  /// Gets the mistakes that the parser has found.
  let run: (Arguments, [UsageError]) throws -> Int32

  var name: String { String(description.name.dropFirst("tidings ".count)) }
  var names: [String] { [name] + (alias.map { [$0] } ?? []) }
}

extension Command {
  /// Creates a command that runs only if the parser has found no mistake.
  init(
    _ description: CommandDescription, _ synopsis: String, _ summary: String, alias: String? = nil,
    words: [String] = [], _ run: @escaping (Arguments) throws -> Int32
  ) {
    self.init(description: description, synopsis: synopsis, summary: summary, alias: alias, words: words) {
      arguments, mistakes in
      if let first = mistakes.first { throw first }
      return try run(arguments)
    }
  }

  static let version = TidingsNode.version
  // Nobody should measure or ship the quick build by mistake.
  #if QUICK_BUILD
  private static let buildRemark = " (quick build)"
  #else
  private static let buildRemark = ""
  #endif

  /// All commands, under the headings of the help text.
  private static var groups: [(heading: String, commands: [Command])] {
    let node: [Command] = [
      Command(ServeOption.command, "", "run a node", ServeCommand.run),
      Command(
        description: CheckConfigCommand.description, synopsis: "", summary: "check a node's configuration",
        run: CheckConfigCommand.run),
    ]
    let messages: [Command] = [
      Command(PubCommand.description, "TOPIC [MESSAGE | -]", "publish messages", alias: "publish", PubCommand.run),
      Command(SubCommand.description, "FILTER…", "subscribe and print messages", alias: "subscribe", SubCommand.run),
      TopicsCommand.command, ConsumersCommand.consumers, ConsumersCommand.groups, WebhooksCommand.command,
      FailuresCommand.command,
    ]
    let clients = [
      DevicesCommand.command, ClientsCommand.clients, ClientsCommand.disconnect, RefusalsCommand.refusals,
      RefusalsCommand.trace,
    ]
    let access: [Command] = [
      Command(
        CertificateCommand.description, "[HOST…]", "create a certificate for development", CertificateCommand.run),
      Command(PasswordCommand.description, "FILE NAME", "add, change or delete a user's password", PasswordCommand.run),
      Command(TokenCommand.description, "--user NAME", "create a token for a client", TokenCommand.run),
      Command(
        AccessCommand.description, "explain", "explain who may do what", words: ["explain", "convert"],
        AccessCommand.run), CredentialsCommand.revoke,
      Command(
        OwnedCommand.description, "KIND", "list and remove what clients have created", words: OwnedCommand.kinds,
        OwnedCommand.run),
    ]
    let cluster: [Command] = [
      Command(StatusCommand.description, "[--watch]", "show the cluster", StatusCommand.run),
      SettingsCommand.command, ShardsCommand.command, UpgradeCommand.command, PostgresCommand.command,
      Command(
        ExportCommand.description, "--data DIR", "print the messages in a stopped node's data directory",
        ExportCommand.run),
      Command(
        RebuildCommand.description, "--data DIR --shard N", "replace a diverged replica with the cluster's version",
        RebuildCommand.run),
      Command(BackupCommand.description, "PLACE", "copy a running cluster to a folder or to S3", BackupCommand.run),
      Command(
        RestoreCommand.description, "--data DIR PLACE", "create a new cluster from a backup, or from surviving brokers",
        RestoreCommand.run),
      Command(NodeCommand.drain, "NODE", "move leaderships and clients away from a node", NodeCommand.runDrain),
      Command(NodeCommand.leave, "NODE", "remove a node from the cluster permanently", NodeCommand.runLeave),
    ]
    return [
      ("Run a node", node), ("Publish and subscribe", messages), ("Look after clients", clients),
      ("Control access", access),
      ("Operate a cluster", cluster), ("Set up your shell", [ContextCommand.command, CompletionCommand.command]),
    ]
  }

  static var all: [Command] { groups.flatMap(\.commands) }

  /// Runs the command line `words`, which does not include the program's name, and returns the exit code.
  static func main(_ words: [String]) -> Int32 {
    do {
      return try dispatch(words)
    } catch let error as UsageError {
      Console.show(problem: error.problem, hint: error.hint)
      return ExitCode.usage
    } catch let error as ClientError {
      Console.show(problem: "\(error)".printable(keeping: ["\n"]), hint: error.hint ?? "")
      return ExitCode.failed
    } catch {
      Console.show(problem: "\(error)", hint: (error as? NotFoundError)?.hint ?? "")
      return ExitCode.failed
    }
  }

  private static func dispatch(_ words: [String]) throws -> Int32 {
    let hint = "run 'tidings --help' to see all commands"
    guard let first = words.first else { throw UsageError("no command given", hint: hint) }
    switch first {
    case "--help", "-h", "help":
      let command = first == "help" && words.count > 1 ? all.first { $0.names.contains(words[1]) } : nil
      Console.print(command?.description.helpText ?? helpText)
    case "--version", "version": Console.print("tidings \(version)\(buildRemark)\n")
    default:
      guard let command = all.first(where: { $0.names.contains(first) }) else {
        let near = NearestName.of(first, among: all.flatMap(\.names))
        throw UsageError(
          "unknown \(first.hasPrefix("-") ? "option" : "command") '\(first)'",
          hint: near.map { "did you mean 'tidings \($0)'?" } ?? hint)
      }
      var mistakes: [UsageError] = []
      let arguments = Arguments(reading: Array(words.dropFirst()), for: command.description, mistakes: &mistakes)
      guard arguments.has("help") || arguments.has("help-all") else { return try command.run(arguments, mistakes) }
      Console.print(arguments.has("help-all") ? command.description.fullHelpText : command.description.helpText)
    }
    return ExitCode.ok
  }

  private static var helpText: String {
    func usage(_ command: Command) -> String { "\(command.description.name) \(command.synopsis)" }
    let width = all.map { usage($0).count }.max() ?? 0
    let paragraphs = groups.map { heading, commands in
      let lines = commands.map { command in
        let alias = command.alias.map { " (also '\($0)')" } ?? ""
        return
          "  \(usage(command))\(String(repeating: " ", count: width - usage(command).count))  \(command.summary)\(alias)\n"
      }
      return "\(Console.styled(heading + ":", .bold))\n\(lines.joined())"
    }
    return """
      Tidings is a publish/subscribe server. Subscribers that were disconnected resume without gaps or duplicates.

      Usage: tidings COMMAND [OPTION…]

      \(paragraphs.joined(separator: "\n"))
      'tidings COMMAND --help' shows the options of a command. 'tidings --version' prints the version.

      """
  }
}
