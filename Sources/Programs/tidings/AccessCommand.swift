import Access
import OutgoingHTTP
import Commands
import Configuration
import Core
import HTTP
import JSON
import Server
import Terminal

/// `tidings access`: explains what allows or forbids a request, and converts the rules of Mosquitto.
enum AccessCommand {
  static let description = CommandDescription(
    name: "tidings access",
    synopsis:
      "explain [OPTION…] USER publish|manage|subscribe TOPIC, explain USER status|server|admin, convert FILE, or open --data DIR",
    summary:
      "Explain whether a client may do something, and which rule decides. 'convert' turns a Mosquitto ACL file into rules. 'open' lets a node that has had access control start without it.",
    options: [
      OptionDescription(
        "access", "FILE", default: "TIDINGS_ACCESS",
        "a file with rules; without one, the command asks the node at --url"),
      OptionDescription("claim", "NAME=VALUE", "a claim of the user's token; can be repeated"),
      OptionDescription(
        "jwt", "TOKEN", "use the user, claims and permissions of this token; needs --jwt-secret-file or --jwt-keys"),
      OptionDescription("jwt-secret-file", "FILE", "the file that the node has for this option"),
      OptionDescription("jwt-keys", "FILE", "the file that the node has for this option"),
      OptionDescription("data", "DIR", "for 'open': the data directory of a stopped node"),
    ] + NodeConnection.options,
    operands: 1...4,
    notes: [
      "USER is a name, or '-' for a client that has not signed in. With --jwt, leave out USER. The exit code is 0 if the request is allowed.",
      "If no rule allows the request, the answer for USER is 'unknown', because a token can have permissions of its own. --jwt checks those too.",
      "The node at --url explains its decisions only to administrators.",
    ],
    examples: [
      "tidings access explain --access access ann subscribe orders/42",
      "tidings access explain --access access - status", "tidings access convert /etc/mosquitto/acl >access",
    ])

  static func run(_ arguments: Arguments) throws -> Int32 {
    var operands = arguments.operands[...]
    switch operands.popFirst() {
    case "explain": return try explain(arguments, operands)
    case "open" where operands.isEmpty: return try OpenCommand.run(arguments)
    case "convert" where operands.count == 1:
      let rules = try AccessOptions.rules(fromMosquitto: operands[operands.startIndex])
      Output.result(rules, arguments) { $0.member("rules", rules) }
      guard rules.contains(MosquittoRules.notConverted) else { return ExitCode.ok }
      Console.show(
        problem: "some lines have no equivalent",
        hint: "search the output for '\(MosquittoRules.notConverted)', and rewrite those rules by hand")
      return ExitCode.failed
    default:
      throw UsageError(
        "unknown action",
        hint:
          "write 'tidings access explain USER subscribe TOPIC', 'tidings access convert FILE' or 'tidings access open --data DIR'"
      )
    }
  }

  private static func explain(_ arguments: Arguments, _ words: ArraySlice<String>) throws -> Int32 {
    var operands = words
    let identity = try identity(arguments, &operands)
    guard let action = operands.first, operands.count <= 2 else {
      throw UsageError("the action is missing or not valid", hint: "\(AccessRequestError.hint)")
    }
    let topic = operands.count == 2 ? operands.last : nil
    let request: AccessPolicy.Request
    do throws(AccessRequestError) { request = try AccessPolicy.Request(action, topic) } catch {
      throw UsageError("\(error)")
    }
    let isRealToken = arguments.text("jwt") != nil
    let isAllowed: Bool?
    let reason: String
    if let file = arguments.text("access") ?? ProcessEnvironment.variables["TIDINGS_ACCESS"] {
      let policy = try AccessOptions.policy(file)
      isAllowed = policy.explain(request, by: identity).verdict(for: identity, isRealToken: isRealToken)
      reason = policy.reason(for: request, by: identity, isRealToken: isRealToken)
    } else {
      guard !isRealToken else {
        throw UsageError("--jwt needs the rules of the node", hint: "add --access FILE")
      }
      (isAllowed, reason) = try ask(arguments, identity, action, topic)
    }
    let subject =
      identity.user.map { "'\($0)'" }
      ?? (identity.isSignedIn ? "a client without a user name" : "a client that has not signed in")
    let deed = operands.joined(separator: " ")
    let answer =
      switch isAllowed {
      case true?: "yes, \(subject) may \(deed)"
      case false?: "no, \(subject) may not \(deed)\(isRealToken ? " with this token alone" : "")"
      case nil: "unknown whether \(subject) may \(deed)"
      }
    Output.result("\(answer): \(reason)\n", arguments) { json in
      if let isAllowed { json.member("allowed", isAllowed) } else { json.null("allowed") }
      json.member("reason", reason)
    }
    return isAllowed == true ? ExitCode.ok : ExitCode.failed
  }

  /// Asks a node, which knows its current rules.
  private static func ask(_ arguments: Arguments, _ identity: Identity, _ action: String, _ topic: String?) throws -> (
    Bool?, String
  ) {
    let query: QueryParameters = [("action", action), ("topic", topic), ("user", identity.user)]
    let answer = try NodeConnection.client(arguments).send(
      .get, "/v1/access", query + arguments.texts("claim").map { ("claim", $0) }
    ).document()
    guard let allowed = answer["allowed"], let reason = answer["reason"]?.string else {
      throw ClientError.malformedResponse("it does not say whether the request is allowed")
    }
    return (allowed.boolean, reason)
  }

  private static func identity(_ arguments: Arguments, _ operands: inout ArraySlice<String>) throws(UsageError)
    -> Identity
  {
    if let token = arguments.text("jwt") {
      return try AccessOptions.identity(
        of: token, secretFile: arguments.text("jwt-secret-file"), keyFiles: arguments.texts("jwt-keys"))
    }
    guard let name = operands.popFirst() else {
      throw UsageError("the user is missing", hint: "write '-' for a client that has not signed in")
    }
    var identity = Identity(user: name == "-" ? nil : name)
    for claim in arguments.texts("claim") {
      guard identity.addClaim(claim) else {
        throw UsageError("--claim \(claim) has no value", hint: "write --claim NAME=VALUE")
      }
    }
    return identity
  }
}
