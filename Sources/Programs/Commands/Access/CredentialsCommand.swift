import OutgoingHTTP
import Configuration
import Core
import HTTP
import JSON
internal import Terminal

/// `tidings revoke`: the revocations that the cluster stores.
enum CredentialsCommand {
  private static let reason = OptionDescription("reason", "TEXT", "a note to show in the list of revocations")

  static var revoke: Command {
    let before = OptionDescription("before", "TIME", "revoke only what was issued before this time, or before 'now'")
    let topic = OptionDescription(
      "topic", "TOPIC", "revoke only the grants that the user has for this topic; with /#, also for its subtopics")
    return Command(
      "revoke", "revoke a user or a token on all nodes",
      about: "Revoke a user or a token on all nodes, and disconnect its clients.",
      actions: [
        Action("list", options: PagedListing.options) { arguments, _ in
          let columns = ["user", "token", "topic", "before", "time", "by", "reason"].map { PagedListing.Column($0) }
          return try PagedListing(path: "/v1/revocations", noun: "revocations", columns: columns).print(arguments)
        },
        Action("user", "NAME", options: [topic, before, reason]) { try add("user", $1[0], $0) },
        Action("token", "ID", options: [reason]) { try add("token", $1[0], $0) },
        Action("undo", "user|token NAME") { arguments, words in
          guard ["user", "token"].contains(words[0]) else {
            throw UsageError("unknown kind '\(words[0])'", hint: "write 'user' or 'token'")
          }
          let response = try NodeConnection.client(arguments).send(.delete, "/v1/revocations", [(words[0], words[1])])
          guard try response.document()["removed"]?.integer != 0 else {
            throw NotFoundError("the \(words[0]) '\(words[1])' is not revoked")
          }
          return Output.done("the \(words[0]) '\(words[1])' is no longer revoked", arguments, json: response.body)
        },
      ],
      examples: [
        "tidings revoke user bob --reason 'has left'", "tidings revoke user ann --topic rooms/7",
        "tidings revoke undo user bob",
      ])
  }

  private static func add(_ kind: StaticString, _ name: String, _ arguments: Arguments) throws -> Int32 {
    let body = Bytes.object {
      $0.member(kind, name)
      $0.members("topic", "before", "reason", from: arguments)
    }
    let client = try NodeConnection.client(arguments)
    // Only warn about an unknown user, because the cluster need not know users who have tokens. Check before revoking,
    // which disconnects the user's clients.
    let isWholeUser = kind.description == "user" && arguments.text("topic") == nil
    let isUnknown =
      try isWholeUser
      && client.perform(ClientRequest(.get, "/v1/devices/" + RequestTarget.percentEncoded(name))).status == 404
    let response = try client.send(.post, "/v1/revocations", json: body)
    if isUnknown {
      Console.printNotice("warning: no device, session or client has the name '\(name)'; check its spelling")
    }
    let stored = try response.document()
    let revoked = stored["topic"]?.string.map { "its grants for '\($0)'" } ?? "credentials"
    let extent = stored["before"]?.string.map { ", for \(revoked) from before \($0)" } ?? ""
    return Output.done("the \(kind) '\(name)' is revoked\(extent)", arguments, json: response.body)
  }
}
