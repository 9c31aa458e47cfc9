internal import Core
internal import EdgeKit
internal import JSON
internal import Presence
internal import ShardAPI

/// The operation `{"op":"presence","topic":…}`: `member` enters, `leave` leaves, and `events` turns notifications on or
/// off.
extension WebSocketSession {
  func handlePresence(
    _ text: RawSpan, _ id: Bytes?, _ reference: Bytes?, _ client: Client
  ) throws(JSONError) {
    func refuse(_ code: StaticString, _ detail: String) {
      sendError(client, OperationError(code: code, detail: detail), id: id, reference: reference)
    }
    let operation: PresenceFrame
    switch try PresenceFrame.decode(text) {
    case .failure(let problem): return refuse("bad-request", problem.detail)
    case .success(let read): operation = read
    }
    var options = PresenceOptions()
    let topic = operation.topic
    if let member = operation.member {
      options.topicsToEnter = [topic]
      options.memberID = member.id
      options.memberData = member.data
    }
    if operation.events == true { options.topicsToWatch = [topic] }
    do { try service.presence.check(options, client) } catch let problem {
      let code: StaticString =
        problem.kind == .badRequest ? "bad-request" : problem.kind == .tooManyRequests ? "too-many" : "unavailable"
      return sendError(client, OperationError(problem, fallback: code), id: id, reference: reference)
    }
    if operation.leaves, !service.presence.leave(topic, client) {
      return refuse("not-present", "You have not entered '\(topic)'.")
    }
    if operation.events == false, !service.presence.unwatch(topic, client) {
      return refuse("not-present", "You do not watch the presence of '\(topic)'.")
    }
    if operation.leaves || operation.events == false, operation.member == nil {
      send(operation.leaves ? "left" : "presence", id: id, reference: reference, client) { json in
        json.member("topic", text: topic.bytes)
        if !operation.leaves { json.member("events", false) }
      }
    }
    let name = options.name(of: client) ?? Bytes()
    service.presence.apply(options, client) { [self] result in
      if case .failure(let problem) = result {
        return sendError(
          client, OperationError(code: "presence-full", detail: problem.detail, refusal: .limit), id: id,
          reference: reference)
      }
      send("entered", id: id, reference: reference, client) { json in
        json.member("topic", text: topic.bytes)
        json.member("member", text: name)
      }
    }
  }
}

/// A decoded presence operation.
private struct PresenceFrame {
  var topic: Topic
  var member: (id: Bytes?, data: Bytes)?
  var leaves = false
  var events: Bool?

  static func decode(_ text: RawSpan) throws(JSONError) -> Result<PresenceFrame, Problem> {
    var topic: Topic?
    var operation = PresenceFrame(topic: Topic(trusting: Bytes()))
    var members = JSONObjectReader(text)
    func problem(_ detail: String) -> Result<PresenceFrame, Problem> { .failure(Problem(.badRequest, detail)) }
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
      default:
        return problem(
          "Unknown field '\(name.prefix(64))' in a presence operation. Use topic, member, leave and events.")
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

  private static func decode(member text: RawSpan, _ kind: JSONKind) throws(JSONError) -> Result<
    (id: Bytes?, data: Bytes), Problem
  > {
    guard kind == .object else {
      return .failure(Problem(.badRequest, "'member' must be an object: {\"id\":NAME,\"data\":…}."))
    }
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
      case let name:
        return .failure(Problem(.badRequest, "'member' can contain only 'id' and 'data', not '\(name.prefix(64))'."))
      }
    }
    return .success((id, data))
  }
}
