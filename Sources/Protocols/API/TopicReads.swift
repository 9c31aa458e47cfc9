internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Presence
internal import Reading
internal import Security
internal import ShardAPI

/// The requests that one page of one shard answers.
final class TopicReads {
  private var sharedValues = SharedValues()
  private let encoder: PollEventEncoder

  /// The large values that are being sent.
  var sharedValueCount: Int { sharedValues.count }

  init(_ registry: Registry) {
    encoder = PollEventEncoder(registry.edge.renderer)
    registry.add(self)
    registry.everySecond.append { [self] in sharedValues.removeUnused() }
  }

  /// `GET /v1/topics/{topic}`: the current value, as it was published.
  func readCurrentValue(_ request: Request) throws(Problem) {
    let topic = try request.name()
    if let problem = Topic.validationError(topic.bytes) {
      throw Problem(.badRequest, "Invalid topic: \(problem.description).")
    }
    let answer = request.onSuccess { [self] (page: ReadReply.Page) throws(Problem) in
      let shard = request.edge.shard(of: topic)
      guard let value = page.pieces.first(where: { $0.count > 0 }) else {
        var problem = Problem(
          .notFound,
          "This topic has no current value. Set one with PUT, or read its messages at /v1/events or /v1/history.")
        problem.isBehind = page.isBehind
        return request.respond(problem) { buffer in
          HTTPFieldEncoder.field("Tidings-Head", text: page.head.description, into: &buffer)
          if request.options.isCrossOrigin {
            HTTPFieldEncoder.field("Access-Control-Expose-Headers", "Tidings-Head", into: &buffer)
          }
        }
      }
      value.withUnsafeBytes {
        respond(with: RecordView(trusting: $0.baseAddress.unsafelyUnwrapped), in: value, page, shard, request)
      }
    }
    request.client.read(.currentValue(Topic(trusting: topic)), at: { $0.shard(of: topic) }, then: answer)
  }

  private func respond(
    with record: RecordView, in value: Bytes, _ page: ReadReply.Page, _ shard: ShardID, _ request: Request
  ) {
    let shardMap = request.edge.shardMap
    let position = shardMap.position(shard, record.offset)
    let options = request.options
    let payload = record.payload
    let isUnchanged = request.knows(tag: position.description)
    let hasBody = !isUnchanged && !options.isHead
    var body: SharedBody?
    if hasBody, payload.count >= SharedBody.minimumBytes {
      body = sharedValues.body(at: position, value.slice(record.length - payload.count..<record.length))
    }
    request.respond(
      followedBy: body,
      raw: { buffer in
        HTTPResponseEncoder.start(isUnchanged ? .notModified : .ok, date: request.http.date(), into: &buffer)
        if !isUnchanged {
          if record.contentType.isEmpty {
            HTTPResponseEncoder.contentType("application/octet-stream", into: &buffer)
          } else {
            HTTPFieldEncoder.field("Content-Type", bytes: record.contentType.bytes, into: &buffer)
          }
          HTTPResponseEncoder.contentLength(payload.count, into: &buffer)
        }
        HTTPFieldEncoder.field("ETag", text: "\"\(position)\"", into: &buffer)
        Caching.validated.append(into: &buffer)
        buffer.appendBehindField(if: page.isBehind)
        buffer.append("Last-Modified: ")
        buffer.append(httpDate: record.time)
        buffer.append("\r\n")
        HTTPFieldEncoder.field("Tidings-Position", text: position.description, into: &buffer)
        let version = TopicVersion(head: page.head, expectsValue: record.timeToLiveMilliseconds != 0)
        HTTPFieldEncoder.field("Tidings-Head", text: version.text, into: &buffer)
        if let timeToLive = request.edge.renderer.remainingTimeToLive(of: record, shard) {
          HTTPFieldEncoder.field("Tidings-TTL", text: timeToLive, into: &buffer)
        }
        HTTPFieldEncoder.field(
          "Tidings-Cursor", text: request.edge.renderer.text(of: [shardMap.position(shard, page.upTo)]).text,
          into: &buffer)
        if !record.type.isEmpty { HTTPFieldEncoder.field("Tidings-Event", bytes: record.type.bytes, into: &buffer) }
        if !record.sender.isEmpty {
          // Clients remove the spaces around a header's value, which would turn one user into another.
          buffer.append("Tidings-Sender: ")
          PercentCoding.encode(path: record.sender.bytes, into: &buffer)
          buffer.append("\r\n")
        }
        buffer.appendPropertyFields(of: record)
        // A browser must not run published content as a page of this origin.
        HTTPFieldEncoder.field("X-Content-Type-Options", "nosniff", into: &buffer)
        HTTPFieldEncoder.field("Content-Security-Policy", "sandbox", into: &buffer)
        HTTPResponseEncoder.connection(options.connection, into: &buffer)
        options.appendCrossOrigin(exposing: ResponseOptions.exposedHeadersOfValue, into: &buffer)
        HTTPResponseEncoder.end(into: &buffer)
        if hasBody, body == nil { buffer.append(payload) }
      })
  }

  /// `GET /v1/topics`: the names of the stored topics that match. Each response has a page from one shard.
  func listTopics(_ request: Request) throws(Problem) {
    var parameters = ReadParameters()
    try request.parameters { name, value throws(Problem) in try parameters.apply(name, value) }
    try request.edge.grants.present(parameters.grants, for: request.client)
    let plan = try StartPlan(parameters, filters: parameters.filters, now: request.edge.wallTime)
    try request.client.requireAccess(to: parameters.filters)
    let cluster = request.edge.settings.cluster
    let shardMap = request.edge.shardMap
    let shards = shardMap.shards(of: parameters.filters)
    var start = shards.first.map { Position($0, .zero) }
    if let cursor = plan.query.start.clientCursor {
      start = cursor.cluster == cluster ? cursor.checked(against: shardMap)?.positions.first : nil
    }
    // A shard that has split may have none of these topics left.
    guard let start, shards.contains(where: { shardMap.ancestry(of: $0).contains(start.shard) }) else {
      throw Problem(
        .badRequest,
        "Add topic=FILTER. If you send a cursor, it must come from the previous response for the same filters.")
    }
    list(parameters.filters, from: start, request)
  }

  /// A child follows its parent, so a split between two pages can repeat names, but skips none.
  private func list(_ filters: [Filter], from start: Position, _ request: Request) {
    let edge = request.edge
    let cluster = edge.settings.cluster
    let answer = request.onSuccess { (page: ReadReply.Page) in
      let following = edge.shardMap.shards(of: filters).first { $0 > start.shard }
      let next = page.upTo < page.committed ? Position(start.shard, page.upTo) : following.map { Position($0, .zero) }
      request.respond(json: { json in
        json.array("topics") { json in
          for piece in page.pieces {
            piece.withUnsafeBytes {
              for record in RecordSequence(trusting: $0) {
                json.member(nil, String(decoding: record.topic, as: UTF8.self))
              }
            }
          }
        }
        if let next { json.member("cursor", Cursor(cluster: cluster, positions: [next]).description) }
      })
    }
    let query = PageQuery.topics(filters, after: start.offset, maximumBytes: edge.settings.reading.pageBytes)
    request.client.read(query, at: { _ in start.shard }, then: answer)
  }

  /// `GET /v1/history`: the messages of one topic, newest first.
  func readHistory(_ request: Request) throws(Problem) {
    let edge = request.edge
    var parameters = ReadParameters()
    try request.parameters { name, value throws(Problem) in try parameters.apply(name, value) }
    try request.edge.grants.present(parameters.grants, for: request.client)
    guard parameters.presence.isEmpty else { throw Problem(.badRequest, ReadParameters.presenceElsewhere) }
    guard parameters.filters.count == 1, let filter = parameters.filters.first,
      !filter.hasWildcard
    else { throw Problem(.badRequest, "History requires exactly one topic=TOPIC without wildcards.") }
    let shard = edge.shard(of: filter.bytes)
    let upTo = parameters.upTo.map { edge.translate($0, for: [filter]) }
    let ownCursor = upTo?.cluster == edge.settings.cluster ? upTo : nil
    if let awaited = [parameters.before?.shard, ownCursor?.newestShard].compactMap(\.self).first(where: edge.isAwaited)
    {
      let again = request.onSuccess { [self] (_: Void) throws(Problem) in
        if request.isWaiting { try readHistory(request) }
      }
      return request.client.awaitShard(awaited, then: again)
    }
    if let before = parameters.before, before.checked(in: shard, of: edge.shardMap) == nil {
      throw Problem(
        .badRequest,
        "\(before) is not the position of a message on this topic. Omit before to start at the newest message.")
    }
    if let ownCursor { try edge.check(.resume(ownCursor)) }
    // With the cursor of another cluster, a subscription delivers all messages.
    let lastOffset = upTo.map { _ in ownCursor.map { edge.shardMap.offset(of: shard, in: $0) } ?? .zero }
    let end = parameters.before?.offset ?? lastOffset.map { min($0, Offset(.max - 1)).next }
    let endsAtCursor = parameters.before == nil && upTo != nil
    let limit = min(parameters.limit, RequestLimits.history)
    let respond = request.onSuccess { [encoder] (reply: ShardReply) throws(Problem) in
      guard case .history(let reply) = reply else { throw Problem(.unknownOutcome) }
      // Nothing would ever deliver the messages that this broker lacks before the cursor.
      if reply.isBehind, endsAtCursor { throw Problem(.electing) }
      // If all messages up to the cursor have expired, there is no history.
      let records = try reply.result.flatMapError {
        $0 == .positionGone && endsAtCursor ? .success([]) : .failure(Problem($0))
      }.get()
      let shard = reply.shard
      var events = ByteBuffer(capacity: 4096)
      var newest, before: Offset?
      var rendered = 0
      for record in records where events.count < RequestLimits.bytesPerResponse {
        rendered += 1
        record.withUnsafeBytes { bytes in
          let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
          encoder.appendMessage(view.span, shard, at: edge.time(of: view, shard), isCurrent: false, into: &events)
          newest = newest ?? view.offset
          before = view.previous > .zero ? view.offset : nil
        }
      }
      let isFull =
        rendered < records.count || rendered == limit || records.reduce(0) { $0 + $1.count } >= HistoryRequest.pageBytes
      let body = Bytes.object { json in
        json.member(events: events.bytes)
        if let newest { json.member("cursor", text: edge.renderer.text(of: [edge.shardMap.position(shard, newest)])) }
        if let before, isFull { json.member("before", edge.shardMap.position(shard, before).description) }
      }
      let fields: (inout ByteBuffer) -> Void = { [isBehind = reply.isBehind] in $0.appendBehindField(if: isBehind) }
      if request.wantsCompression(ofBytes: body.count) {
        request.respond(compressing: body, caching: { .never }, fields: fields)
      } else {
        request.respond(.ok, body, fields: fields)
      }
    }
    func ask(before: Offset?) {
      let history = HistoryRequest(topic: Topic(trusting: filter.bytes), before: before, limit: limit)
      request.client.ask(shard, .history(history), then: respond)
    }
    guard endsAtCursor, let lastOffset, lastOffset > .zero else { return ask(before: end) }
    // A history follows links from each message to the previous one. A cursor rarely names a message of this topic, and
    // the walk would then begin at the newest one. The next message after the cursor is a nearer place to begin.
    let found = request.onSuccess { (page: ReadReply.Page) in
      ask(before: page.pieces.offsetBeforeFirstRecord?.next ?? end)
    }
    request.client.read(.keptMessages([filter], after: lastOffset, maximumBytes: 1), from: shard, then: found)
  }
}
