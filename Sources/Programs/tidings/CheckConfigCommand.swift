import OutgoingHTTP
import Commands
import Configuration
import Core
import Disks
import Glibc
import JSON
import Linux
import Node
import Server
import Terminal

/// `tidings check-config`: reports all errors in a node's configuration, without starting a node.
enum CheckConfigCommand {
  static let description = CommandDescription(
    name: "tidings check-config", synopsis: "[OPTION…]",
    summary: "Check a node's configuration without starting the node.",
    options: [Output.option] + ServeOption.command.options,
    notes: [
      "This command accepts all options of 'tidings serve' and reads the same variables and the same file. The exit code is 0 if a node would "
        + "start, otherwise 1. Run it on the machine and as the user that will run the node: the warnings depend on both."
    ],
    examples: [
      "tidings check-config --config tidings.json5",
      "sudo -u tidings tidings check-config --config /etc/tidings.json5 --json",
    ])

  /// Reports the mistakes in the arguments together with all others.
  static func run(_ arguments: Arguments, mistakes: [UsageError]) -> Int32 {
    var mistakes = mistakes
    let environment = ProcessEnvironment.variables
    var file: ConfigurationFile?
    var secret: Bytes?
    let processors = SystemResources.usableProcessors()
    do throws(UsageError) {
      if let name = ConfigurationReader.fileName(arguments: arguments, environment: environment) {
        file = try NodeConfiguration.readFile(name, in: LinuxFiles())
      }
    } catch {
      mistakes.append(error)
    }
    var reading = ConfigurationReader.readAll(
      arguments: arguments, environment: environment, file: file, hostName: ProcessEnvironment.hostName,
      processors: processors, memory: SystemResources.usableMemory())
    do throws(UsageError) {
      if let name = reading.configuration.clusterSecretFile {
        secret = try NodeConfiguration.readSecret(name, in: LinuxFiles())
      }
    } catch {
      mistakes.append(error)
    }
    reading.configuration.clusterSecret = secret
    let facts = MachineFacts.collect(for: reading.configuration, processors: processors)
    var warnings: [UsageError] = []
    // An invalid option counts as missing, which would cause a follow-up error here.
    if case .usable = facts.folder, reading.configuration.role != .edge, mistakes.isEmpty, reading.mistakes.isEmpty {
      do throws(DataDirectoryError) {
        let state = try DataDirectory.storedState(at: reading.configuration.dataDirectory, in: LinuxFiles())
        if let objection = state?.objection(to: reading.configuration) { mistakes.append(UsageError(objection)) }
        if !arguments.has("yes"), let (old, new) = state?.lowerRetention(by: reading.configuration) {
          warnings.append(
            UsageError(
              "\(Setting.retentionOptions(of: new, against: old)) can delete messages, and then the start needs --yes",
              hint: "change it with 'tidings settings' before you restart the node"))
        }
      } catch {
        mistakes.append(UsageError(error.description))
      }
    }
    var check = ConfigurationCheck(reading, earlier: mistakes, machine: facts)
    check.warnings += warnings
    if arguments.has("json") {
      Console.print(json(check))
    } else {
      show(check)
    }
    return check.isValid ? ExitCode.ok : ExitCode.failed
  }

  private static func show(_ check: ConfigurationCheck) {
    Console.print(table(check.rows))
    for mistake in check.mistakes { Console.show(problem: mistake.problem, hint: mistake.hint) }
    for warning in check.warnings { Console.show(warning: warning.problem, hint: warning.hint) }
    let counts = [count(check.mistakes.count, "error"), count(check.warnings.count, "warning")].compactMap { $0 }
    Console.printNotice(counts.isEmpty ? "no errors or warnings" : counts.joined(separator: ", "))
  }

  private static func count(_ number: Int, _ noun: String) -> String? {
    number == 0 ? nil : "\(number) \(noun)\(number == 1 ? "" : "s")"
  }

  private static func table(_ rows: [ConfigurationCheck.Row]) -> TerminalText {
    let first = rows.map(\.option.count).max() ?? 0
    let second = min(maximumColumnWidth, rows.map(\.value.count).max() ?? 0)
    func line(_ option: String, _ value: String, _ source: String) -> String {
      "\(pad(option, first))  \(pad(value, second))  \(source)"
    }
    let lines = rows.map { TerminalText(line($0.option, $0.value, $0.source), $0.source == "default" ? .dim : nil) }
    return TerminalText(
      joining: ([TerminalText(line("OPTION", "VALUE", "FROM"), .bold)] + lines).map { $0 + .lineBreak })
  }

  /// The widest that the column of values gets. A longer value moves only the rest of its own line.
  private static let maximumColumnWidth = 40

  private static func pad(_ text: String, _ width: Int) -> String {
    text + String(repeating: " ", count: max(0, width - text.count))
  }

  private static func json(_ check: ConfigurationCheck) -> String {
    let object = Bytes.object { json in
      json.member("ok", check.isValid)
      json.array("options") { list in
        for row in check.rows {
          list.object { json in
            json.member("option", row.option)
            json.member("value", row.value)
            json.member("from", row.source)
          }
        }
      }
      for (name, found) in [("mistakes" as StaticString, check.mistakes), ("warnings", check.warnings)] {
        json.array(name) { list in
          for each in found {
            list.object { json in
              json.member("problem", each.problem)
              json.member("hint", each.hint)
            }
          }
        }
      }
    }
    return object.text + "\n"
  }
}
