import OutgoingHTTP
import Configuration
import Core
import Glibc
import HTTP
import JSON
import Terminal

/// `tidings shards`: shows the shards, and splits them.
enum ShardsCommand {
  private static let path = "/v1/cluster/shards"
  private static let pollInterval = TimeSpan.milliseconds(100)
  /// How many polls in a row may fail. The node can restart during that time.
  private static let toleratedFailures = 300

  static var command: Command {
    let options = [
      OptionDescription(
        "to", "COUNT", default: "twice as many, or one more with --shard", "the number of shards afterwards"),
      OptionDescription("shard", "NUMBER", "divide only this shard"),
      OptionDescription(
        "together", "PREFIX,…", default: "as in the last split",
        "topic prefixes to keep in one shard, and so in order: with users/+, all of users/ann/# stays together; or 'none'"
      ),
      OptionDescription("topics", "FILTER", "separate these topics from all others, instead of dividing by hash"),
      OptionDescription(switch: "dry-run", "only print what would happen"),
      Consent.option(before: "the split that --to or --topics describes"),
    ]
    return Command(
      "shards", "show and split the shards", about: "Show the shards of the cluster, and split them while it runs.",
      actions: [
        Action("list") { arguments, _ in try list(arguments) },
        Action("split", options: options) { arguments, _ in try split(arguments) },
        Action("cancel") { arguments, _ in try cancel(arguments) },
      ],
      notes: [
        "Each topic keeps its order, and cursors stay valid. Only a restore merges shards again.",
        "Each retention size limit is divided among the shards. If that deletes messages, the command says how many.",
        "The cluster finishes a split even if you interrupt the command. With --to or --topics, a repeated command only waits for that.",
        "'cancel' drops the splits that have not begun.",
      ],
      examples: ["tidings shards split --to 4 --together 'users/+'", "tidings shards split --topics 'telemetry/#'"])
  }

  private static func list(_ arguments: Arguments) throws -> Int32 {
    let response = try NodeConnection.client(arguments).send(.get, path)
    let document = try response.document()
    var table = TextTable(["shard", "state", "origin"])
    for shard in document["shards"]?.array ?? [] {
      table.add([
        ValueText.plain(shard["id"]), ValueText.plain(shard["state"]), origin(of: shard),
      ])
    }
    if arguments.has("json") { Output.print(json: response.body) } else { Console.print(table.text) }
    if let progress = document["progress"] { Console.printNotice(ValueText.plain(progress)) }
    return ExitCode.ok
  }

  private static func origin(of shard: JSONValue) -> String {
    guard let parent = shard["parent"]?.integer else { return "the first shard" }
    if let topics = shard["topics"] { return "\(ValueText.plain(topics)) of shard \(parent)" }
    let prefixes = (shard["together"]?.array ?? []).map(ValueText.plain).joined(separator: ",")
    return "half of shard \(parent)" + (prefixes.isEmpty ? "" : ", by \(prefixes)")
  }

  private static func split(_ arguments: Arguments) throws -> Int32 {
    let client = try NodeConnection.client(arguments)
    let body = try request(arguments, client)
    let counting = try NodeConnection(arguments).makeClient(timeout: SettingsCommand.longestCount)
    var response = try counting.send(.post, path, [("dryRun", "true")], json: body)
    let preview = try response.document()
    let splits = preview["splits"]?.array ?? []
    let planned = preview["planned"]?.integer ?? 0
    for shard in splits where !arguments.has("json") {
      Console.print(line: "shard \(ValueText.plain(shard["id"])): \(origin(of: shard))")
    }
    for sentence in preview["order"]?.array ?? [] { Console.printNotice(ValueText.plain(sentence)) }
    let deleted = preview["deletes"]?.integer ?? 0
    if deleted > 0 {
      Console.show(
        warning:
          "this deletes \(ValueText.counted(deleted, "message")), because each shard gets only a part of each size",
        hint: "to keep them, first raise the sizes of the retention with 'tidings settings'")
    }
    guard !arguments.has("dry-run") else {
      return Output.done("nothing was changed, because this is a dry run", arguments, json: response.body)
    }
    if !splits.isEmpty {
      let goal = (arguments.text("to") ?? arguments.text("topics")) == nil ? "--to \(planned) " : ""
      try Consent(arguments, clusterOf: client).require(hint: "accept this with \(goal)--yes") {
        deleted > 0 ? "Split, and delete the messages? You cannot undo this." : "Split? Only a restore can undo this."
      }
      // The version makes sure that the plan is the one that was shown.
      let version = preview["version"]?.integer ?? 0
      response = try counting.send(.post, path, [("version", "\(version)"), ("confirm", "\(deleted > 0)")], json: body)
    }
    let count = try awaitSplits(of: response, client)
    guard count >= planned else {
      Console.show(
        problem: "the plan was cancelled, and the cluster has \(ValueText.counted(count, "shard"))", hint: "")
      return ExitCode.failed
    }
    let shards = ValueText.counted(planned, "shard")
    let result = (splits.isEmpty ? "no further split is needed: " : "") + "the cluster has \(shards)"
    return Output.done(result, arguments, json: response.body)
  }

  private static func request(_ arguments: Arguments, _ client: HTTPClient) throws -> Bytes {
    if let topics = arguments.text("topics") {
      if let other = ["to", "shard", "together"].first(where: { arguments.text($0) != nil }) {
        throw UsageError("--topics cannot be combined with --\(other)", hint: "make one split after the other")
      }
      return .object { $0.member("topics", topics) }
    }
    let shard = try arguments.number("shard", in: 0...ShardMap.maximumCount - 1)
    let count = try arguments.number("to", in: 1...ShardMap.maximumCount) ?? proposeCount(arguments, client)
    return .object { json in
      json.member("to", count)
      if let shard { json.member("shard", shard) }
      if let list = arguments.text("together") {
        json.array("together", of: list == "none" ? [] : NodeConfiguration.splitList(list))
      }
    }
  }

  /// The proposal grows with each split, so a person must confirm it.
  private static func proposeCount(_ arguments: Arguments, _ client: HTTPClient) throws -> Int {
    let current = try client.send(.get, path).document()
    let planned = Int(UInt16(clamping: current["planned"]?.integer ?? 0))
    let forAll = current["splitting"]?.boolean == true ? planned : 2 * planned
    let count = arguments.text("shard") == nil ? forAll : planned + 1
    guard !arguments.has("yes") else {
      throw UsageError("--yes needs --to, so that a repeated command does not split again", hint: "add --to \(count)")
    }
    return count
  }

  private static func cancel(_ arguments: Arguments) throws -> Int32 {
    let response = try NodeConnection.client(arguments).send(.delete, path)
    let document = try response.document()
    let cancelled = ValueText.counted(document["cancelled"]?.integer ?? 0, "split")
    let shards = ValueText.counted(document["planned"]?.integer ?? 0, "shard")
    return Output.done("cancelled \(cancelled); the cluster will have \(shards)", arguments, json: response.body)
  }

  /// Prints the progress of the splits that a change has planned, until all nodes have the new shards. Returns their number.
  private static func awaitSplits(of change: ClientResponse, _ client: HTTPClient) throws(ClientError) -> Int {
    let version = try change.document()["version"]?.integer ?? 0
    var shownCount: Int?
    var failures = 0
    while true {
      do throws(ClientError) {
        let document = try client.send(.get, path).document()
        failures = 0
        if let progress = document["progress"] {
          if document["count"]?.integer != shownCount { Console.printNotice(ValueText.plain(progress)) }
          shownCount = document["count"]?.integer
        } else if (document["version"]?.integer ?? .max) >= version {
          // With a lower version, a load balancer has chosen a node that does not know the plan yet.
          return document["count"]?.integer ?? 0
        }
      } catch {
        failures += 1
        guard error.isTransient, failures <= toleratedFailures else {
          Console.show(warning: "the cluster continues to split", hint: "run 'tidings shards' to see its progress")
          throw error
        }
      }
      usleep(UInt32(pollInterval.nanoseconds / 1000))
    }
  }
}
