internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Security
internal import ShardAPI

/// `DELETE /v1/history?topic=…&position=…`: removes one message.
///
/// ```
///   read the message ─▶ a record that hides it, and lets the disks erase it ─▶ the event `tidings.removed`
/// ```
///
/// The event is a message of its own, because a closed topic takes no more messages and must still allow a removal.
struct Removals {
  let authority: any NodeAuthority

  func remove(_ request: Request) throws(Problem) {
    let client = request.client
    let (topic, position) = try parameters(of: request)
    try client.requireAccess(toTopic: topic.bytes.bytes, for: .manage)
    let found = request.onSuccess { (record: Bytes) throws(Problem) in
      let (removal, closesTopic) = record.withRecord {
        (MessageRemoval(offset: $0.offset, previous: $0.previous), $0.flags.contains(.close))
      }
      guard let removal, !closesTopic else {
        throw Problem(
          .conflict, "This message has closed its topic, and tells readers so. Delete the whole topic instead.")
      }
      try write(removal, at: position, on: topic.bytes, request)
    }
    // The client learns nothing of the message, so it need not be allowed to read it.
    authority.readMessage(at: position, of: topic, for: client, then: found)
  }

  private func parameters(of request: Request) throws(Problem) -> (Topic, Position) {
    var given: [String: String] = [:]
    try request.parameters { name, value throws(Problem) in
      given[name] = value
      guard name == "topic" || name == "position" else { throw Problem(unknownParameter: name) }
    }
    return try request.message(topic: given["topic"], position: given["position"])
  }

  private func write(_ removal: MessageRemoval, at position: Position, on topic: Bytes, _ request: Request)
    throws(Problem)
  {
    let client = request.client
    let number = request.edge.requestNumbers.reserve(2)
    try client.admitRequest(topic: topic) { () throws(Problem) in
      let change = removal.encoded
      var marker = NewMessage(topic: topic.bytes, properties: change.bytes, payload: RawSpan())
      marker.draft.flags = .noMessage
      marker.number = number
      try authority.publish(marker: &marker, for: client, requiring: .manage)
      client.recordCommand("remove message \(position) of topic \(topic.text)")
      let type = Bytes(EventType.removed.description)
      var event = NewMessage(topic: topic.bytes, type: type.bytes, payload: RawSpan())
      event.draft.flags = .text
      event.number = number &+ 1
      var properties = MessageProperties()
      properties.pairs = [(Bytes("removed"), Bytes(position.description))]
      try client.publish(&event, with: properties)
    }
    var problem: Problem?
    var missing = 2
    request.awaitPublishes(from: number, count: 2) { index, _, outcome in
      // The message is gone even if the event is refused. The edge records that refusal.
      if index == 0, case .refused(let error) = outcome { problem = Problem(ofPublish: error) }
      missing -= 1
      guard missing == 0 else { return true }
      if let problem { request.respond(problem) } else { request.respond(.noContent) }
      return false
    }
  }
}

extension Request {
  /// Reads how a client has named one message.
  func message(topic: String?, position: String?) throws(Problem) -> (Topic, Position) {
    guard let topic, let position = position.flatMap({ try? Position(parsing: $0[...]) }) else {
      throw Problem(.badRequest, "Name the message with the 'topic' and the 'position' of its event, such as 0.17.")
    }
    do { return (try Topic(topic), position) } catch { throw Problem(.badRequest, "Invalid topic: \(error).") }
  }
}
