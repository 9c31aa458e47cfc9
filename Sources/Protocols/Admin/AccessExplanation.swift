internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import Security
internal import ShardAPI

/// The parameters of `GET /v1/access`, which explains whether a client may do something.
private struct ExplainParameters {
  var identity = Identity.anonymous
  var action: String?
  var topic: String?

  mutating func apply(_ name: String, _ value: String) throws(Problem) {
    switch name {
    case "user": identity.user = value.isEmpty ? nil : value
    case "claim":
      guard identity.addClaim(value) else { throw Problem(.badRequest, "claim must be NAME=VALUE.") }
    case "action": action = value
    case "topic": topic = value
    case "_": break
    default: throw Problem(unknownParameter: name)
    }
  }
}

/// `GET /v1/access`: tells the client who it is. With an action, it tells administrators whether some client may do it,
/// and why.
enum AccessExplanation {
  static func respond(_ request: Request) throws(Problem) {
    let client = request.client
    let control = request.edge.accessControl
    var parameters = ExplainParameters()
    try request.parameters { name, value throws(Problem) in try parameters.apply(name, value) }
    guard let action = parameters.action else {
      return request.respond(json: { json in
        json.member("enforced", control != nil)
        if let user = client.access.identity.user { json.member("user", user) }
        json.member("admin", client.isAdministrator)
        json.member("status", client.access.permissions.allows(.status))
        write(client.access.accounts.map { ($0.account, $0.limits) }, &json)
        if let name = request.edge.settings.clusterName { json.member("clusterName", name) }
      })
    }
    try client.require(.admin)
    let asked: AccessPolicy.Request
    do throws(AccessRequestError) { asked = try AccessPolicy.Request(action, parameters.topic) } catch {
      throw Problem(.badRequest, "\(error)")
    }
    let explanation = control?.policy.explain(asked, by: parameters.identity)
    var reason =
      control?.policy.reason(for: asked, by: parameters.identity)
      ?? "this node has no access rules, so everybody may do everything"
    if explanation == .nothing, control?.asksApplication == true {
      reason += " (this does not include what your application allows in its answers)"
    }
    var verdict: Bool? = true
    if let explanation { verdict = explanation.verdict(for: parameters.identity) }
    request.respond(json: { json in
      json.member("enforced", control != nil)
      if let verdict { json.member("allowed", verdict) } else { json.null("allowed") }
      json.member("reason", reason)
      guard let policy = control?.policy else { return }
      let identity = parameters.identity
      let own = (Owner(identity: identity).description, policy.limits(of: identity))
      write([own] + policy.sharedLimits(of: identity).map { ($0.account, $0.limits) }, &json)
    })
  }

  /// Adds the member `limits`, unless there are none.
  private static func write(_ accounts: [(name: String, limits: UserLimits)], _ json: inout JSONBuilder) {
    let limited = accounts.filter { !$0.limits.all.isEmpty }
    guard !limited.isEmpty else { return }
    json.array("limits") { json in
      for (name, limits) in limited {
        json.object { json in
          json.member("account", name)
          if let count = limits.connections { json.member("connections", count) }
          if let rate = limits.messages { json.member("messagesPerSecond", rate.amount) }
          guard let rate = limits.writes else { return }
          json.member("writeBytes", rate.amount)
          json.member("writeSeconds", Int(rate.period.seconds))
        }
      }
    }
  }
}
