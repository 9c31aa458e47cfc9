import OutgoingHTTP
import Configuration
import Core
import Glibc
import HTTP
import JSON
import Terminal

/// `tidings status`: prints the status of the cluster, once or repeatedly.
enum StatusCommand {
  static let description = CommandDescription(
    name: "tidings status", synopsis: "[OPTION…]", summary: "Show the cluster, its nodes and its shards.",
    options: [
      OptionDescription(switch: "watch", "repeat until interrupted"),
      OptionDescription("every", "TIME", default: "2s", "with --watch: the interval"),
      OptionDescription(
        switch: "ready", "only check whether the node accepts clients; the exit code is 1 if it does not"),
      OptionDescription(
        "wait", "TIME",
        "wait until you can safely stop, upgrade or replace a broker; the exit code is 1 if this takes longer"),
    ] + NodeConnection.options,
    examples: ["tidings status", "tidings status --watch --url http://10.0.0.5:8080"])

  private static let intervalRange = TimeSpan.milliseconds(200)...TimeSpan.seconds(3600)

  static func run(_ arguments: Arguments) throws -> Int32 {
    if arguments.text("every") != nil, !arguments.has("watch") {
      throw UsageError("--every needs --watch", hint: "add --watch, or leave it out")
    }
    let alone = ["ready", "wait"].filter { $0 == "wait" ? arguments.text($0) != nil : arguments.has($0) }
    if let first = alone.first, let other = (alone.dropFirst() + ["watch"].filter { arguments.has($0) }).first {
      throw UsageError("--\(first) and --\(other) cannot be used together", hint: "leave one of them out")
    }
    let pause = try arguments.duration("every", in: intervalRange) ?? .seconds(2)
    let node = try NodeConnection(arguments)
    let client = node.makeClient()
    if arguments.has("ready") {
      return Output.result(try client.send(.get, "/readyz").body.text, arguments) { $0.member("ready", true) }
    }
    if let timeout = try arguments.duration("wait", in: waitRange) { return try wait(for: timeout, node, arguments) }
    guard arguments.has("watch") else {
      Console.print(try text(client, asJSON: arguments.has("json")))
      return ExitCode.ok
    }
    while true {
      do throws(ClientError) {
        let shown = try text(client, asJSON: arguments.has("json"))
        if !arguments.has("json") { Console.clearScreen() }
        guard Console.print(shown) else { return ExitCode.failed }
      } catch {
        // Keep polling, to show when the node is back.
        guard error.isTransient else { throw error }
        Console.printNotice("tidings: \(error)")
      }
      usleep(UInt32(pause.nanoseconds / 1000))
    }
  }

  private static let waitRange = TimeSpan.zero...TimeSpan.seconds(24 * 3600)
  /// The longest time in seconds that one request waits. The command then prints the current reason and sends the next
  /// request.
  private static let maximumRequestWait = 10

  /// Polls until it is safe to stop a broker, or until `timeout` has passed. A node that has just started may not
  /// respond at first.
  private static func wait(for timeout: TimeSpan, _ node: NodeConnection, _ arguments: Arguments) throws -> Int32 {
    let deadline = ClientClock.now + timeout
    var lastReason = ""
    while true {
      let left = Int(max(0, (deadline - ClientClock.now).nanoseconds / 1_000_000_000))
      let reason: String
      // The node may restart in the meantime, so each request uses a new connection.
      let client = node.makeClient()
      do throws(ClientError) {
        let response = try client.send(.get, "/readyz/cluster?wait=\(min(left, maximumRequestWait))")
        return Output.result(response.body.text, arguments) { $0.member("ready", true) }
      } catch {
        guard error.isTransient else { throw error }
        reason = "\(error)"
      }
      if reason != lastReason { Console.printNotice("waiting: \(reason)") }
      lastReason = reason
      if ClientClock.now >= deadline { return ExitCode.failed }
      usleep(200_000)
    }
  }

  private static func text(_ client: HTTPClient, asJSON: Bool) throws(ClientError) -> TerminalText {
    let response = try ClusterStatus.fetch(client)
    guard asJSON else { return try ClusterStatus.text(of: response) }
    return TerminalText(response.body.text.split(separator: "\n").joined()) + .lineBreak
  }
}
