internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Presence
internal import Security

/// The operation `{"op":"presence","topic":…}`: `member` enters, `leave` leaves, and `events` turns notifications on or
/// off.
extension WebSocketSession {
  func handlePresence(
    _ text: RawSpan, _ id: Bytes?, _ reference: Bytes?, _ connection: Connection
  ) throws(JSONError) {
    func refuse(_ code: StaticString, _ detail: String) {
      sendError(connection, OperationError(code: code, detail: detail), id: id, reference: reference)
    }
    let operation: PresenceOperation
    switch try PresenceOperation.decode(text) {
    case .failure(let problem): return refuse("bad-request", problem.detail)
    case .success(let read): operation = read
    }
    var options = PresenceOptions()
    let topic = operation.topic
    if let member = operation.member { (options.topicsToEnter, options.memberID) = ([topic], member.id) }
    if operation.events == true { options.topicsToWatch = [topic] }
    if let problem = edge.presence.refusal(of: options, connection) {
      if problem.status == .badRequest { return refuse("bad-request", problem.detail) }
      return refuse([.forbidden, .unauthorized].contains(problem.status) ? "forbidden" : "unavailable", problem.detail)
    }
    let connectionPresence = connection.presence
    let most = PresenceLimits.connectionTopics
    if operation.member != nil, let memberships = connectionPresence?.memberships, memberships.count >= most,
      !memberships.contains(where: { $0.topic == topic })
    {
      return refuse("too-many", "A connection can enter at most \(most) topics.")
    }
    if operation.events == true, let watches = connectionPresence?.watches, watches.count >= most, !watches.contains(where: { $0.topic == topic }) {
      return refuse("too-many", "A connection can watch the presence of at most \(most) topics.")
    }
    if operation.leaves, !edge.presence.leave(topic, connection) { return refuse("not-present", "You have not entered '\(topic)'.") }
    if operation.events == false, !edge.presence.unwatch(topic, connection) {
      return refuse("not-present", "You do not watch the presence of '\(topic)'.")
    }
    if operation.leaves || operation.events == false, operation.member == nil {
      send(connection) { buffer in
        buffer.append(operation.leaves ? "{\"op\":\"left\"" : "{\"op\":\"presence\"")
        buffer.append(names: id ?? Bytes(), reference ?? Bytes())
        buffer.append(",\"topic\":")
        buffer.append(jsonBytes: topic.bytes)
        buffer.append(operation.leaves ? "}" : ",\"events\":false}")
      }
    }
    if let member = operation.member, let name = options.name(of: connection) {
      edge.presence.enter(topic, name, data: member.data, connection, subscription: id ?? Bytes(), reference: reference ?? Bytes())
    }
    if operation.events == true { edge.presence.watch(topic, connection) }
  }

  // MARK: Notifications

  func presenceConfirmed(_ membership: ConnectionPresence.Membership, _ connection: Connection) {
    send(connection) { buffer in
      buffer.append("{\"op\":\"entered\"")
      buffer.append(names: membership.subscription, membership.reference)
      buffer.append(",\"topic\":")
      buffer.append(jsonBytes: membership.topic.bytes)
      buffer.append(",\"member\":")
      buffer.append(jsonBytes: membership.id)
      buffer.append(UInt8(ascii: "}"))
    }
  }

  func presenceRejected(_ membership: ConnectionPresence.Membership, _ detail: String, _ connection: Connection) {
    sendError(connection, OperationError(code: "presence-full", detail: detail), id: membership.subscription, reference: membership.reference)
  }

  func sendNotice(_ name: StaticString, _ members: Bytes, _ connection: Connection) {
    send(connection) { buffer in
      buffer.append("{\"op\":\"")
      buffer.append(name)
      buffer.append("\",")
      buffer.append(members)
      buffer.append(UInt8(ascii: "}"))
    }
  }
}

/// A decoded presence operation.
private struct PresenceOperation {
  var topic: Topic
  var member: (id: Bytes?, data: Bytes)?
  var leaves = false
  var events: Bool?

  static func decode(_ text: RawSpan) throws(JSONError) -> Result<PresenceOperation, Problem> {
    var topic: Topic?
    var operation = PresenceOperation(topic: Topic(trusting: Bytes()))
    var members = JSONObjectReader(text)
    func problem(_ detail: String) -> Result<PresenceOperation, Problem> { .failure(Problem(.badRequest, detail)) }
    while let member = try members.next() {
      let name = try JSONText.name(of: member, in: text)
      switch name {
      case "op", "id", "ref": continue
      case "topic":
        guard member.kind == .string else { return problem("'topic' must be a string that contains one topic.") }
        let written = try JSONText.string(text, member.value)
        do throws(TopicError) { topic = try Topic(written) } catch {
          return problem("Invalid topic: \(error.description).")
        }
      case "member":
        switch try decode(member: text.extracting(member.value), member.kind) {
        case .failure(let wrong): return .failure(wrong)
        case .success(let read): operation.member = read
        }
      case "leave", "events":
        guard member.kind == .boolean else { return problem("'\(name)' must be true or false.") }
        let isTrue = text.byte(at: member.value.lowerBound) == UInt8(ascii: "t")
        if name == "leave" { operation.leaves = isTrue } else { operation.events = isTrue }
      default: return problem("Unknown field '\(name.prefix(64))' in a presence operation. Use topic, member, leave and events.")
      }
    }
    guard let topic else { return problem("A presence operation requires a 'topic' without wildcards.") }
    operation.topic = topic
    if operation.leaves, operation.member != nil { return problem("'member' and 'leave' cannot be combined.") }
    guard operation.leaves || operation.member != nil || operation.events != nil else {
      return problem("Use 'member' to enter, \"leave\":true to leave, or \"events\":true to receive notifications.")
    }
    return .success(operation)
  }

  private static func decode(member text: RawSpan, _ kind: JSONKind) throws(JSONError) -> Result<(id: Bytes?, data: Bytes), Problem> {
    guard kind == .object else { return .failure(Problem(.badRequest, "'member' must be an object: {\"id\":NAME,\"data\":…}.")) }
    var id: Bytes?
    var data = Bytes()
    var members = JSONObjectReader(text)
    while let member = try members.next() {
      switch try JSONText.name(of: member, in: text) {
      case "id":
        guard member.kind == .string, let name = PresenceOptions.parseID(try JSONText.string(text, member.value)) else {
          return .failure(Problem(.badRequest, PresenceOptions.idRule("A member's id")))
        }
        id = name
      case "data":
        switch PresenceOptions.parseData(text.extracting(member.value)) {
        case .failure(let problem): return .failure(problem)
        case .success(let read): data = read
        }
      case let name: return .failure(Problem(.badRequest, "'member' can contain only 'id' and 'data', not '\(name.prefix(64))'."))
      }
    }
    return .success((id, data))
  }
}
