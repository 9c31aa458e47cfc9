internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Reading

extension HTTPSession {
  /// `GET /v1/topics`: the names of the stored topics that match. Each response has a page from one shard.
  func listTopics(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    var parameters = ReadParameters()
    if let problem = parameters.parseQuery(head.query, in: headSpan) ?? parameters.resolveStart(lastEventID: nil, now: edge.host.wallTime) {
      return respondWithProblem(connection, sequence, problem)
    }
    let (filters, shardCount) = (parameters.filters, edge.settings.shardCount)
    if let problem = edge.reading.refusal(of: filters, connection) { return respondWithProblem(connection, sequence, problem) }
    let shards = ShardID.shards(of: filters, among: shardCount)
    var start = shards.first.map { Position($0, .zero) }
    if case .cursor(let cursor) = parameters.start { start = cursor.cluster == edge.settings.cluster ? cursor.positions.first : nil }
    guard let start, let index = shards.firstIndex(of: start.shard) else {
      return respondWithProblem(
        connection, sequence, Problem(.badRequest, "Add topic=FILTER, and as the cursor only the one from the previous response for these filters."))
    }

    responseSequence = sequence
    isPaused = true
    let nextShard = shards.dropFirst(index + 1).first
    let read = Reader.ShardCursor(
      shard: start.shard, filters: filters.matching(start.shard, among: shardCount), offset: .zero, phase: .start(.topics(after: start.offset)))
    let reader = Reader(
      goal: .currentValue { [unowned self] page, shard in
        let next: Position? = page.upTo < page.committed ? Position(shard, page.upTo) : nextShard.map { Position($0, .zero) }
        respond(withTopicsOf: page, next: next, connection)
      }, cursors: [Reader.SubscriptionCursor(filters: filters, subscriptionID: "", shardCursors: [read])])
    edge.reading.start(reader, on: connection, format: .json)
  }

  private func respond(withTopicsOf page: ReadReply.Page, next: Position?, _ connection: Connection) {
    isPaused = false
    var body = ByteBuffer(capacity: 256)
    body.append("{\"topics\":[")
    let empty = body.count
    for piece in page.pieces {
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          if body.count > empty { body.append(UInt8(ascii: ",")) }
          body.append(jsonText: String(decoding: record.topic, as: UTF8.self))
        }
      }
    }
    body.append(UInt8(ascii: "]"))
    if let next {
      body.append(",\"cursor\":")
      body.append(jsonText: Cursor(cluster: edge.settings.cluster, positions: [next]).description)
    }
    body.append(UInt8(ascii: "}"))
    sendResponse(connection, responseSequence) { options, buffer in
      body.withUnsafeBytes { bytes in
        edge.http.appendResponse(.ok, "application/json", bytes, options, into: &buffer) { buffer in
          HTTPFieldEncoder.field("Cache-Control", "no-store", into: &buffer)
        }
      }
    }
    if !connection.isClosed { edge.resumeReading(connection) }
  }
}
