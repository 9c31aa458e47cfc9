internal import Access
internal import Core
internal import HTTP
internal import JSON

/// The parameters of `GET /v1/access`, which explains whether a client may do something.
private struct ExplainParameters {
  var identity = Identity.anonymous
  var action: String?
  var topic: String?

  mutating func apply(_ name: String, _ value: String) -> Problem? {
    switch name {
    case "user": identity.user = value.isEmpty ? nil : value
    case "claim":
      guard identity.addClaim(value) else { return Problem(.badRequest, "claim must be NAME=VALUE.") }
    case "action": action = value
    case "topic": topic = value
    case "_": break
    default: return Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'.")
    }
    return nil
  }
}

extension HTTPSession {
  /// `GET /v1/access`: tells the client who it is. With an action, it tells administrators whether some client may do it, and why.
  func explainAccess(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    var parameters = ExplainParameters()
    if let problem = ReadParameters.pairs(of: head.query, in: headSpan, { parameters.apply($0, $1) }) {
      return respondWithProblem(connection, sequence, problem)
    }
    guard connection.isAdministrator || parameters.action == nil else {
      return respondWithProblem(connection, sequence, connection.accessProblem("This requires the grant 'admin'."))
    }
    var body = ByteBuffer(capacity: 256)
    var json = JSONWriter()
    json.beginObject(into: &body)
    json.member("enforced", edge.access.isEnforced, into: &body)
    if let action = parameters.action {
      let request: AccessPolicy.Request
      do throws(AccessRequestError) { request = try AccessPolicy.Request(action, parameters.topic) } catch {
        return respondWithProblem(connection, sequence, Problem(.badRequest, "\(error)"))
      }
      let explanation = edge.access.control?.policy.explain(request, by: parameters.identity)
      json.member("allowed", explanation?.isAllowed ?? true, into: &body)
      var reason = explanation?.description ?? "this node has no access rules, so everybody may do everything"
      if explanation == .nothing, edge.access.control?.asksApplication == true {
        reason += " (this does not include what your application allows in its answers)"
      }
      json.member("reason", reason, into: &body)
    } else {
      if let user = connection.access.identity.user { json.member("user", user, into: &body) }
      json.member("admin", connection.isAdministrator, into: &body)
    }
    json.endObject(into: &body)
    respond(connection, sequence, json: body)
  }
}
