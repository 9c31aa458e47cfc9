import Client
import Node
import Terminal

/// The subcommands of `tidings`. Each is implemented in its own file.
enum Command: String, CaseIterable {
  case serve
  case checkConfig = "check-config"
  case certificate
  case passwd
  case token
  case access
  case pub
  case sub
  case delete
  case consumers
  case owned
  case status
  case export
  case rebuild
  case backup
  case restore
  case drain
  case leave

  static let version = TidingsNode.version

  private var synopsis: String {
    switch self {
    case .serve: "serve"
    case .checkConfig: "check-config"
    case .certificate: "certificate [HOST…]"
    case .passwd: "passwd FILE NAME"
    case .token: "token --user NAME"
    case .access: "access explain"
    case .pub: "pub TOPIC [MESSAGE | -]"
    case .sub: "sub FILTER…"
    case .delete: "delete FILTER…"
    case .consumers: "consumers"
    case .owned: "owned KIND"
    case .status: "status [--watch]"
    case .export: "export --data DIR"
    case .rebuild: "rebuild --data DIR --shard N"
    case .backup: "backup PLACE"
    case .restore: "restore --data DIR PLACE"
    case .drain: "drain NODE"
    case .leave: "leave NODE"
    }
  }

  private var summary: String {
    switch self {
    case .serve: "run a node"
    case .checkConfig: "check a node's configuration"
    case .certificate: "create a certificate for development"
    case .passwd: "add, change or delete a user's password"
    case .token: "create a token for a client"
    case .access: "explain who may do what"
    case .pub: "publish messages"
    case .sub: "subscribe and print messages"
    case .delete: "delete the messages and values of topics"
    case .consumers: "list, show, reset and delete consumers"
    case .owned: "list and remove what clients have created"
    case .status: "show the cluster"
    case .export: "print the messages in a stopped node's data directory"
    case .rebuild: "replace a diverged replica with the cluster's version"
    case .backup: "copy a running cluster to a folder or to S3"
    case .restore: "create a data directory from a backup"
    case .drain: "move leaderships and clients away from a node"
    case .leave: "remove a node from the cluster permanently"
    }
  }

  /// The headings of the help text, in its order.
  private enum Group: String, CaseIterable {
    case run = "Run a node"
    case messages = "Publish and subscribe"
    case access = "Control access"
    case operate = "Operate a cluster"
  }

  private var group: Group {
    switch self {
    case .serve, .checkConfig: .run
    case .pub, .sub, .delete, .consumers: .messages
    case .certificate, .passwd, .token, .access, .owned: .access
    default: .operate
    }
  }

  /// Runs the command line `words`, which does not include the program's name, and returns the exit code.
  static func run(_ words: [String]) -> Int32 {
    guard let first = words.first else {
      Console.show(problem: "no command given", hint: "run 'tidings --help' to see all commands")
      return ExitCode.usage
    }
    switch first {
    case "--help", "-h", "help":
      guard words.count > 1, first == "help", let command = Command(rawValue: words[1]) else {
        Console.print(helpText)
        return ExitCode.ok
      }
      return command.run(["--help"])
    case "--version", "version":
      Console.print("tidings \(version)\n")
      return ExitCode.ok
    default:
      guard let command = Command(rawValue: first) else {
        let near = NearestName.of(first, among: allCases.map(\.rawValue))
        let noun = first.hasPrefix("-") ? "option" : "command"
        Console.show(
          problem: "unknown \(noun) '\(first)'",
          hint: near.map { "did you mean 'tidings \($0)'?" } ?? "run 'tidings --help' to see all commands")
        return ExitCode.usage
      }
      return command.run(Array(words.dropFirst()))
    }
  }

  private func run(_ words: [String]) -> Int32 {
    do {
      return switch self {
      case .serve: try ServeCommand.run(words)
      case .checkConfig: CheckConfigCommand.run(words)
      case .certificate: try CertificateCommand.run(words)
      case .passwd: try PasswordCommand.run(words)
      case .token: try TokenCommand.run(words)
      case .access: try AccessCommand.run(words)
      case .pub: try PubCommand.run(words)
      case .sub: try SubCommand.run(words)
      case .delete: try DeleteCommand.run(words)
      case .consumers: try ConsumersCommand.run(words)
      case .owned: try OwnedCommand.run(words)
      case .status: try StatusCommand.run(words)
      case .export: try ExportCommand.run(words)
      case .rebuild: try RebuildCommand.run(words)
      case .backup: try BackupCommand.run(words)
      case .restore: try RestoreCommand.run(words)
      case .drain: try NodeCommand.runDrain(words)
      case .leave: try NodeCommand.runLeave(words)
      }
    } catch let error as UsageError {
      Console.show(problem: error.problem, hint: error.hint)
      return ExitCode.usage
    } catch let error as ClientError {
      Console.show(problem: "\(error)", hint: error.hint ?? "")
      return ExitCode.failed
    } catch {
      Console.show(problem: "\(error)", hint: "")
      return ExitCode.failed
    }
  }

  static var helpText: String {
    let width = allCases.map(\.synopsis.count).max() ?? 0
    let groups = Group.allCases.map { group in
      let lines = allCases.filter { $0.group == group }.map { command in
        "  tidings \(command.synopsis)\(String(repeating: " ", count: width - command.synopsis.count))  \(command.summary)\n"
      }
      return "\(group.rawValue):\n\(lines.joined())"
    }
    return """
      Tidings is a publish/subscribe server. Subscribers that were disconnected resume without gaps or duplicates.

      Usage: tidings COMMAND [OPTION…]

      \(groups.joined(separator: "\n"))
      'tidings COMMAND --help' shows the options of a command. 'tidings --version' prints the version.

      """
  }
}
