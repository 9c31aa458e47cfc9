import OutgoingHTTP
import Configuration
import Core
import Disks
import Glibc
import HTTP
import JSON
import Linux
import Terminal

/// `tidings settings`: shows and changes what is the same on all nodes.
enum SettingsCommand {
  private static let path = "/v1/settings"
  /// How often, and how many times, the command looks whether all nodes have a change.
  private static let poll = (interval: TimeSpan.milliseconds(100), count: 100)
  /// To count what a change deletes, the leaders may have to read their logs.
  static let longestCount = TimeSpan.seconds(1800)

  static var command: Command {
    let options = [
      OptionDescription(switch: "dry-run", "only print the difference"),
      Consent.option(before: "deleting messages, or lowering replicas below 3"),
    ]
    return Command(
      "settings", "show and change the settings of the cluster",
      about: "Show and change the settings of the cluster, while it runs.",
      actions: [
        Action("show") { arguments, _ in try show(arguments) },
        Action("set", "NAME VALUE", options: options) { try change(.post, [($1[0], $1[1])], $0) },
        Action("apply", "FILE", options: options) { try change(.put, read($1[0]), $0) },
      ],
      notes: [
        "The settings are \(Setting.allCases.map(\.rawValue).joined(separator: ", ")). 'tidings serve --help-all' describes their values.",
        "'apply' makes the settings equal to a JSON5 file, or to standard input with '-'. Settings that the file omits are reset to their defaults. "
          + "It can be the configuration file of a node.",
        "If a change deletes messages or lowers replicas below 3, the command says what that costs and asks. Without a terminal, it then needs --yes.",
      ],
      examples: ["tidings settings set retention 7d,10GiB", "tidings settings apply settings.json5 --dry-run"])
  }

  private static func show(_ arguments: Arguments) throws -> Int32 {
    let response = try NodeConnection.client(arguments).send(.get, path)
    var table = TextTable(["setting", "value"])
    for field in try response.document()["settings"]?.object?.members ?? [] {
      table.add([field.name, ValueText.plain(field.value)])
    }
    if arguments.has("json") { Output.print(json: response.body) } else { Console.print(table.text) }
    return ExitCode.ok
  }

  private static func read(_ name: String) throws(UsageError) -> [(name: String, text: String)] {
    let limit = ConfigurationFile.maximumBytes
    let text: Bytes
    do throws(FileReadError) {
      text = name == "-" ? try FileReader.read(descriptor: 0, atMost: limit) : try FileReader.read(name, atMost: limit)
    } catch {
      throw UsageError("\(name) cannot be read: \(error.reason)")
    }
    return try ConfigurationFile(reading: text, name: name).clusterSettings(skipsOptions: true).map {
      ($0.setting.rawValue, $0.text)
    }
  }

  private static func change(_ method: HTTPMethod, _ values: [(name: String, text: String)], _ arguments: Arguments)
    throws -> Int32
  {
    let client = try NodeConnection(arguments).makeClient(timeout: longestCount)
    let body = Setting.json(values)
    let preview = try client.send(method, path, [("dryRun", "true")], json: body)
    let document = try preview.document()
    let changes = document["changes"]?.array ?? []
    let deleted = document["deletes"]?.integer ?? 0
    let risk = document["risk"]?.string
    for change in changes where !arguments.has("json") {
      Console.print(
        line:
          "\(ValueText.plain(change["name"])): \(ValueText.plain(change["from"])) -> \(ValueText.plain(change["to"]))")
    }
    for remark in document["remarks"]?.array ?? [] { Console.printNotice(ValueText.plain(remark)) }
    if deleted > 0 { Console.printNotice("this deletes \(ValueText.counted(deleted, "message"))") }
    if let risk { Console.printNotice(risk) }
    guard !changes.isEmpty else {
      return Output.done("the settings already have these values", arguments, json: preview.body)
    }
    guard !arguments.has("dry-run") else {
      return Output.done("nothing was changed, because this is a dry run", arguments, json: preview.body)
    }
    let isRisky = deleted > 0 || risk != nil
    if isRisky {
      try Consent(arguments, clusterOf: client).require {
        deleted > 0 ? "Delete the messages? You cannot undo this." : "Keep fewer replicas?"
      }
    }
    let isConfirmed = isRisky || arguments.has("yes")
    // The version makes sure that the change is the one that was shown.
    let version = document["version"]?.integer ?? 0
    let result = try client.send(method, path, [("version", "\(version)"), ("confirm", "\(isConfirmed)")], json: body)
    waitForNodes(toPass: version, client)
    return Output.done("the settings were changed", arguments, json: result.body)
  }

  /// The change is stored, so nothing here makes the command fail.
  private static func waitForNodes(toPass version: Int, _ client: HTTPClient) {
    var late: [String] = []
    for _ in 0..<poll.count {
      do throws(ClientError) {
        let nodes = try client.send(.get, "/v1/cluster").document()["nodes"]?.array ?? []
        late = nodes.filter { ($0["settings"]?.integer ?? .max) <= version }.map { ValueText.plain($0["name"]) }
      } catch {
        return Console.show(warning: "cannot see whether all nodes have the change: \(error)", hint: "")
      }
      if late.isEmpty { return }
      usleep(UInt32(poll.interval.nanoseconds / 1000))
    }
    Console.show(
      warning: "these nodes do not have the change yet: \(late.joined(separator: ", "))",
      hint: "run 'tidings status' to see why")
  }
}
