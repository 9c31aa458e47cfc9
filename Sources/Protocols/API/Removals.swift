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
///
/// If the read finds nothing, the message may have expired, and the leader of the shard decides. `position=expired`
/// erases all expired messages of a filter.
struct Removals {
  let authority: any NodeAuthority

  func remove(_ request: Request) throws(Problem) {
    let client = request.client
    let given = try parameters(of: request)
    if given["position"] == "expired" { return try eraseExpired(given["topic"] ?? "", request) }
    let (topic, position) = try request.message(topic: given["topic"], position: given["position"])
    try client.requireAccess(toTopic: topic.bytes.bytes, for: .manage)
    let proceed = request.onSuccess { (answer: ErasureAnswer) throws(Problem) in
      try follow(answer, at: position, on: topic.bytes, request)
    }
    // The client learns nothing of the message, so it need not be allowed to read it.
    authority.readMessage(at: position, of: topic, for: client) { result in
      let shard = request.edge.shard(of: topic.bytes)
      guard case .failure(let problem) = result, problem.kind == .notFound,
        position.checked(in: shard, of: request.edge.shardMap) != nil
      else { return proceed(result.map { record in record.withRecord { ErasureAnswer(removing: $0) } }) }
      let question = FeatureRequest(ErasureRequest.message(topic, position.offset), .forClient)
      client.ask(shard, .feature(question), then: proceed)
    }
  }

  private func follow(_ answer: ErasureAnswer, at position: ClientPosition, on topic: Bytes, _ request: Request)
    throws(Problem)
  {
    switch answer {
    case .nothing: throw Problem(.notFound, "This topic has no message at this position. It may have been removed.")
    case .accepted: request.respond(.noContent)
    case .needsRemoval(let previous, let closesTopic, let clearsValue):
      guard let removal = MessageRemoval(offset: position.offset, previous: previous), !closesTopic else {
        throw Problem(
          .conflict, "This message marks its topic as closed, so it cannot be removed. Delete the whole topic instead.")
      }
      try write(removal, at: position, on: topic, clearsValue: clearsValue, request)
    }
  }

  private func eraseExpired(_ text: String, _ request: Request) throws(Problem) {
    let filter: Filter
    do { filter = try Filter(text) } catch { throw Problem(.badRequest, "Invalid topic filter: \(error).") }
    let question = FeatureRequest(ErasureRequest.expired(filter), .forClient)
    let done = request.onSuccess { (_: [ErasureAnswer]) in request.respond(.noContent) }
    request.client.gather(from: { $0.shards(of: filter) }, asking: { _ in .feature(question) }, then: done)
  }

  private func parameters(of request: Request) throws(Problem) -> [String: String] {
    var given: [String: String] = [:]
    try request.parameters { name, value throws(Problem) in
      given[name] = value
      guard name == "topic" || name == "position" else { throw Problem(unknownParameter: name) }
    }
    return given
  }

  private func write(
    _ removal: MessageRemoval, at position: ClientPosition, on topic: Bytes, clearsValue: Bool, _ request: Request
  )
    throws(Problem)
  {
    let client = request.client
    let number = request.edge.requestNumbers.reserve(2)
    // The marker, the event and the audit event each contain the topic. At the limit `writes`, they use its reserve.
    let bytes = 3 * (RecordLayout.headerSize + topic.count)
    try client.admitRequest(topic: topic, reserve: bytes) { () throws(Problem) in
      let change = removal.encoded
      let type = Bytes(EventType.removed.description)
      // See `RecordView.removesClear`.
      let markerType = clearsValue ? type : Bytes()
      var marker = NewMessage(topic: topic.bytes, type: markerType.bytes, properties: change.bytes, payload: RawSpan())
      marker.draft.flags = .noMessage
      marker.number = number
      try authority.publish(marker: &marker, for: client, requiring: .manage)
      client.recordCommand("remove message \(position) of topic \(topic.text)")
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
  func message(topic: String?, position: String?) throws(Problem) -> (Topic, ClientPosition) {
    guard let topic, let position = position.flatMap({ ClientPosition($0) }) else {
      throw Problem(.badRequest, "Name the message with the 'topic' and the 'position' of its event, such as 0.17.")
    }
    do { return (try Topic(topic), position) } catch { throw Problem(.badRequest, "Invalid topic: \(error).") }
  }
}
