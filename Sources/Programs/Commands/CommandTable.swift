import OutgoingHTTP
import Configuration
import Terminal

/// All commands of `tidings`. The program adds those that need the code of a node.
package struct CommandTable {
  private let version: String
  private let node: [Command]
  private let access: [Command]

  package init(version: String, node: [Command], access: [Command]) {
    self.version = version
    self.node = node
    self.access = access
  }

  /// All commands, under the headings of the help text.
  private var groups: [(heading: String, commands: [Command])] {
    let messages: [Command] = [
      Command(PubCommand.description, "TOPIC [MESSAGE | -]", "publish messages", alias: "publish", PubCommand.run),
      Command(SubCommand.description, "FILTER…", "subscribe and print messages", alias: "subscribe", SubCommand.run),
      Command(HistoryCommand.description, "TOPIC", "list the stored messages of a topic", HistoryCommand.run),
      Command(PresenceCommand.description, "TOPIC | FILTER", "list who is online", PresenceCommand.run),
      TopicsCommand.command, ConsumersCommand.consumers, ConsumersCommand.groups, WebhooksCommand.command,
      DeadLettersCommand.command,
    ]
    let clients = [
      DevicesCommand.command, ClientsCommand.clients, ClientsCommand.disconnect, RefusalsCommand.refusals,
      RefusalsCommand.trace,
    ]
    let files = [
      Command(
        CertificateCommand.description, "[HOST…]", "create a certificate for development", CertificateCommand.run),
      Command(PasswordCommand.description, "FILE NAME", "add, change or delete a user's password", PasswordCommand.run),
    ]
    let stored = [
      CredentialsCommand.revoke,
      Command(
        OwnedCommand.description, "KIND", "list and remove what clients have created", words: OwnedCommand.kinds,
        OwnedCommand.run),
    ]
    let cluster: [Command] = [
      Command(InitCommand.description, "--data DIR", "create a new cluster, once", InitCommand.run),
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
      ("Run a node", node), ("Publish and subscribe", messages), ("Manage clients", clients),
      ("Control access", files + access + stored),
      ("Operate a cluster", cluster),
      ("Set up your shell", [ContextCommand.command, CompletionCommand.command { all }]),
    ]
  }

  var all: [Command] { groups.flatMap(\.commands) }

  /// Runs the command line `words`, which does not include the program's name, and returns the exit code.
  package func run(_ words: [String]) -> Int32 {
    do {
      return try dispatch(words)
    } catch let error as UsageError {
      Console.show(problem: error.problem, hint: error.hint)
      return ExitCode.usage
    } catch let refusal as Consent.Refused {
      Console.show(problem: refusal.problem, hint: refusal.hint)
      return ExitCode.failed
    } catch let error as ClientError {
      Console.show(problem: "\(error)", hint: error.hint ?? "")
      return ExitCode.failed
    } catch {
      Console.show(problem: "\(error)", hint: (error as? NotFoundError)?.hint ?? "")
      return ExitCode.failed
    }
  }

  private func dispatch(_ words: [String]) throws -> Int32 {
    let hint = "run 'tidings --help' to see all commands"
    guard let first = words.first else { throw UsageError("no command given", hint: hint) }
    switch first {
    case "--help", "-h", "help":
      let command = first == "help" && words.count > 1 ? all.first { $0.names.contains(words[1]) } : nil
      Console.print(command.map { TerminalText(lines: $0.description.helpText) } ?? helpText)
    case "--version", "version": Console.print("tidings \(version)\n")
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

  private var helpText: TerminalText {
    func usage(_ command: Command) -> String { "\(command.description.name) \(command.synopsis)" }
    let width = all.map { usage($0).count }.max() ?? 0
    let paragraphs = groups.map { heading, commands in
      let lines = commands.map { command in
        let alias = command.alias.map { " (also '\($0)')" } ?? ""
        return
          "  \(usage(command))\(String(repeating: " ", count: width - usage(command).count))  \(command.summary)\(alias)\n"
      }
      return TerminalText(heading + ":", .bold) + TerminalText(lines: "\n\(lines.joined())\n")
    }
    let introduction = """
      Tidings is a publish/subscribe server. Subscribers that were disconnected resume without gaps or duplicates.

      Usage: tidings COMMAND [OPTION…]


      """
    let end = "'tidings COMMAND --help' shows the options of a command. 'tidings --version' prints the version."
    return TerminalText(lines: introduction) + TerminalText(joining: paragraphs) + TerminalText(end) + .lineBreak
  }
}
