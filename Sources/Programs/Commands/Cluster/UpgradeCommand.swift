import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON
import Terminal

/// `tidings upgrade`: shows and raises the format level of the cluster.
enum UpgradeCommand {
  static var command: Command {
    Command(
      "upgrade", "show or finish an upgrade to a newer release",
      about: "Show the progress of an upgrade, or finish it.",
      actions: [
        Action("show") { arguments, _ in try run(.get, arguments) },
        Action("finish") { arguments, _ in try run(.post, arguments) },
      ],
      notes: [
        "A newer program keeps the old formats and refuses features that need new ones, so you can roll back by restarting with the old program.",
        "'finish' raises the format level. All brokers must be running, and all nodes need the newer program. You cannot undo it.",
      ], examples: ["tidings upgrade", "tidings upgrade finish"])
  }

  private static func run(_ method: HTTPMethod, _ arguments: Arguments) throws -> Int32 {
    let response = try NodeConnection.client(arguments).send(method, "/v1/cluster/upgrade")
    let state = try response.document()
    func field(_ name: String) -> String { ValueText.plain(state[name]) }
    let obstacles = state["obstacles"]?.array ?? []
    var lines = ["the cluster has format level \(field("level")), and runs with release \(field("release")) or newer"]
    if field("level") == field("targetLevel") {
      lines.append(method == .post ? "the upgrade is finished" : "there is no upgrade to finish")
    } else if obstacles.isEmpty {
      lines.append(
        "all nodes support level \(field("targetLevel")); after 'tidings upgrade finish', you cannot go back")
    }
    lines += obstacles.map(ValueText.plain)
    if arguments.has("json") {
      Output.print(json: response.body)
    } else {
      for line in lines { Console.print(line: line) }
    }
    return ExitCode.ok
  }
}
