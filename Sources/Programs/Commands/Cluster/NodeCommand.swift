import OutgoingHTTP
import Configuration
import Core
import Glibc
import JSON
import Terminal

/// `tidings drain` and `tidings leave`: request a change of one node and wait until it is complete.
enum NodeCommand {
  private static let pollInterval = TimeSpan.milliseconds(500)
  /// A node has left the cluster when this number of consecutive statuses do not list it.
  private static let requiredAbsences = 4

  static let drain = CommandDescription(
    name: "tidings drain", synopsis: "[OPTION…] NODE",
    summary: "Move shard leaderships and clients away from a node. The node keeps running and keeps its replicas.",
    options: [
      OptionDescription(switch: "undo", "put the node back in service"),
      OptionDescription("keep", "COUNT", "rebalance clients: undo the drain when about this many clients are left"),
      OptionDescription(switch: "no-wait", "return as soon as the cluster has accepted the command"),
    ] + NodeConnection.options,
    operands: 1...1,
    notes: [
      "NODE is the name that 'tidings status' shows, or the node's identifier. You can send this command to any node of the cluster."
    ], examples: ["tidings drain broker-2", "tidings drain --undo broker-2", "tidings drain edge-1 --keep 100"])

  static let leave = CommandDescription(
    name: "tidings leave", synopsis: "[OPTION…] NODE",
    summary:
      "Remove a node from the cluster permanently. Other nodes take over its shards and clients, and its process ends.",
    options: [
      Consent.option(before: "leaving shards with fewer replicas"),
      OptionDescription(switch: "no-wait", "return as soon as the cluster has accepted the command"),
    ] + NodeConnection.options,
    operands: 1...1,
    notes: [
      "NODE is the name that 'tidings status' shows, or the node's identifier. Send this command to another node: the one that leaves cannot "
        + "report that it has left.",
      "If too few brokers remain for all replicas, the command says what that costs and asks. Without a terminal, it then needs --yes.",
      "You cannot undo this. A node that has left can only join again as a new node, with an empty data directory.",
    ],
    examples: ["tidings leave broker-4 --url http://broker-1:8080"])

  static func runDrain(_ arguments: Arguments) throws -> Int32 {
    let name = arguments.operands[0]
    let kept = try arguments.number("keep", in: 1...Int.max)
    if kept != nil, let other = ["undo", "no-wait"].first(where: { arguments.has($0) }) {
      throw UsageError("--keep and --\(other) cannot be used together", hint: "leave one of them out")
    }
    let admin = NodeAdminClient(client: try NodeConnection.client(arguments))
    if let kept { return try moveClients(of: name, keeping: kept, admin, arguments) }
    if arguments.has("undo") {
      let identity = try admin.request(.resume, for: name)
      guard !arguments.has("no-wait") else { return report(nil, identity, arguments) }
      try pollProgress(identity, admin, until: \.hasResumed) { _ in "'\(name)' is still draining" }
      return report("'\(name)' is back in service", identity, arguments)
    }
    let identity = try admin.request(.drain, for: name)
    guard !arguments.has("no-wait") else { return report(nil, identity, arguments) }
    try pollProgress(identity, admin, until: \.hasDrained) {
      "waiting for '\(name)': it leads \(ValueText.counted($0.ledShards, "shard")) and has \(ValueText.counted($0.connections, "client"))"
    }
    return report(
      "'\(name)' is drained; you can stop it now, or put it back in service with 'tidings drain --undo \(name)'",
      identity, arguments)
  }

  /// A drain asks one client after the other to reconnect. Those that it has not reached stay when it is undone.
  private static func moveClients(of name: String, keeping count: Int, _ admin: NodeAdminClient, _ arguments: Arguments)
    throws -> Int32
  {
    let identity = try admin.request(.drain, for: name)
    Console.printNotice("draining '\(name)'; if this command does not finish, run 'tidings drain --undo \(name)'")
    try pollProgress(identity, admin, until: { $0.connections <= count }) {
      "waiting for '\(name)': it has \(ValueText.counted($0.connections, "client"))"
    }
    _ = try admin.request(.resume, for: identity)
    try pollProgress(identity, admin, until: \.hasResumed) { _ in "'\(name)' is still draining" }
    return report("'\(name)' is back in service", identity, arguments)
  }

  static func runLeave(_ arguments: Arguments) throws -> Int32 {
    let name = arguments.operands[0]
    let client = try NodeConnection.client(arguments)
    let admin = NodeAdminClient(client: client)
    let identity: String
    do {
      identity = try requestLeave(of: name, admin, Consent(arguments, clusterOf: client))
    } catch let error as ClientError {
      guard case .rejected(let problem) = error, problem.status == 503 else { throw error }
      Console.show(problem: "\(error)", hint: SurvivingDirectories.hint)
      return ExitCode.failed
    }
    guard !arguments.has("no-wait") else { return report(nil, identity, arguments) }
    // The status may not list a node yet that has just joined, so one status without it is not enough.
    var looksLeft = 0
    func hasLeft(_ progress: NodeAdminClient.Progress) -> Bool {
      looksLeft = progress.hasLeft ? looksLeft + (progress.state == nil ? 1 : requiredAbsences) : 0
      return looksLeft >= requiredAbsences
    }
    try pollProgress(identity, admin, until: hasLeft) {
      "waiting for '\(name)': it stores \(ValueText.counted($0.storedShards, "shard")) and has \(ValueText.counted($0.connections, "client"))"
    }
    return report("'\(name)' has left", identity, arguments)
  }

  /// Returns the identity of the node.
  private static func requestLeave(of name: String, _ admin: NodeAdminClient, _ consent: Consent) throws -> String {
    do throws(ClientError) {
      return try admin.request(.leave, for: name)
    } catch {
      guard case .rejected(let problem) = error, problem.status == 412 else { throw error }
      Console.printNotice(problem.detail)
    }
    try consent.require(hint: "add or start a broker first, or accept this with --yes") {
      "Remove '\(name)'? You cannot undo this."
    }
    return try admin.request(.leave, for: name, isConfirmed: true)
  }

  /// `result` is nil if the command has not waited for it.
  private static func report(_ result: String?, _ identity: String, _ arguments: Arguments) -> Int32 {
    guard result != nil || arguments.has("json") else { return ExitCode.ok }
    return Output.done(result ?? "", arguments) {
      $0.member("node", identity)
      $0.member("complete", result != nil)
    }
  }

  /// Polls the status until `isDone` returns true, and prints each change.
  private static func pollProgress(
    _ identity: String, _ admin: NodeAdminClient, until isDone: (NodeAdminClient.Progress) -> Bool,
    line: (NodeAdminClient.Progress) -> String
  ) throws(ClientError) {
    var shown = ""
    while true {
      do throws(ClientError) {
        let progress = try admin.progress(of: identity)
        if isDone(progress) { return }
        if line(progress) != shown {
          shown = line(progress)
          Console.printNotice(shown)
        }
      } catch {
        guard error.isTransient else { throw error }
      }
      usleep(UInt32(pollInterval.nanoseconds / 1000))
    }
  }
}
