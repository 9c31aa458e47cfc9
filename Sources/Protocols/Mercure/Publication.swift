internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import ShardAPI

/// `POST /.well-known/mercure`: stores an update once for each of its topics, so that every protocol finds it there.
struct Publication {
  private let request: Request
  private let update: Update
  private let properties: MessageProperties
  private var records: [(topic: Topic, payload: Bytes)] = []

  static func run(_ request: Request, by caller: Caller) throws(Problem) {
    try request.requireForm()
    let body = request.body
    var update = try Update(Form(body.bytes))
    if let topic = update.topics.first(where: { !caller.claims.selectors.matches($0.bytes) }) {
      return request.refuse(topic, "Your token does not allow publishing to '\(topic.text.prefix(100))'.")
    }
    if update.id == nil, update.topics.count > 1 { update.id = EventID.makeUUID(request.edge) }
    try Publication(update, in: caller.hub.topics, request).publish()
  }

  /// Checks all records before the first one is published, so that no part of a bad update is stored.
  private init(_ update: Update, in topics: HubTopics, _ request: Request) throws(Problem) {
    self.request = request
    self.update = update
    properties = try update.properties()
    do throws(TopicError) {
      for name in update.topics {
        records.append((try topics.topic(name, in: update.isPrivate ? .private : .public), update.data))
      }
    } catch { throw Problem(.badRequest, "Invalid topic: \(error).") }
    // Publish the index record first, so that every ID that a subscriber can receive is in the index, even after a
    // crash.
    if let id = update.id { records.insert((topics.index(of: id), records[0].topic.bytes), at: 0) }
    let limit = request.edge.clusterSettings.maximumMessage
    guard update.data.count <= limit else {
      throw Problem(.contentTooLarge, "The data of an update can have at most \(limit) bytes.")
    }
    guard (update.topics.count - 1) * (update.data.count + properties.size) <= MercureLimits.copiedBytes else {
      throw Problem(
        .contentTooLarge,
        "An update is stored for each of its topics, and the copies can have \(MercureLimits.copiedBytes) bytes in all. Use fewer topics."
      )
    }
  }

  private func publish() throws(Problem) {
    let first = request.edge.requestNumbers.reserve(records.count)
    try request.client.admitRequest { () throws(Problem) in
      for (index, record) in records.enumerated() {
        try publish(record.payload, to: record.topic.bytes, number: first &+ UInt32(index))
      }
    }
    var remaining = records.count
    var refusals: [ShardError] = []
    var last = Offset.zero
    request.awaitPublishes(from: first, count: records.count) { _, shard, outcome in
      switch outcome {
      case .accepted(let offset, _), .duplicate(let offset, _): last = offset
      case .refused(let error): refusals.append(error)
      }
      remaining -= 1
      if remaining == 0 { respond(Position(shard, last), refusals) }
      return remaining > 0
    }
  }

  private func publish(_ payload: Bytes, to topic: Bytes, number: UInt32) throws(Problem) {
    let type = update.type
    var message = NewMessage(topic: topic.bytes, type: type.bytes, payload: payload.bytes)
    message.draft.flags = .text
    message.number = number
    try request.client.publish(&message, with: properties)
  }

  private func respond(_ position: Position, _ refusals: [ShardError]) {
    if let error = refusals.first {
      var problem = Problem(ofPublish: error)
      if refusals.count(where: { $0 == error }) < records.count { problem.outcome = .unknown }
      return request.respond(problem)
    }
    let edge = request.edge
    let isStored = position.offset > .zero
    let id = update.id ?? (isStored ? EventID.of(position, in: edge.settings.cluster) : EventID.makeUUID(edge))
    request.respond(.ok, type: "text/plain; charset=utf-8", id)
  }
}
