internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Security

/// A batch publish request, and the result of each message so far.
final class PendingBatchPublish {
  enum Item {
    case waiting(topic: String)
    case published(topic: String, ShardID, Offset, WallTime, isDuplicate: Bool)
    case failed(Problem)
  }

  /// The number of the response.
  let response: UInt32
  /// The number of the first message. The others follow.
  let firstMessage: UInt32
  var items: [Item] = []
  var waiting = 0

  init(response: UInt32, firstMessage: UInt32) {
    self.response = response
    self.firstMessage = firstMessage
  }

  /// Returns nil if the message belongs to something else.
  func index(of message: UInt32) -> Int? {
    let index = Int(message &- firstMessage)
    return index < items.count ? index : nil
  }
}

extension HTTPSession {
  /// `POST /v1/publish`: a JSON array of events, or one event per line. Each event is published or fails on its own.
  func publishBatch(_ connection: Connection, _ options: ResponseOptions, body: RawSpan) {
    let sequence = reserveResponse(options)
    let span = headSpan
    let type = head.first(.contentType)
    let isLines =
      type.map { MediaType.matches("application/x-ndjson", $0, in: span) || MediaType.matches("application/jsonl", $0, in: span) } ?? false
    var ranges: [Range<Int>] = []
    if isLines {
      var lines = JSONLinesReader(body)
      while let line = lines.next() {
        if ranges.count >= RequestLimits.batch { return respondWithProblem(connection, sequence, batchTooLargeProblem) }
        ranges.append(line.range)
      }
    } else {
      if let error = JSONValidator.validate(body) {
        return respondWithProblem(connection, sequence, Problem(.badRequest, "The body is not JSON: \(error.description)."))
      }
      do throws(JSONError) {
        guard let first = Self.firstByte(body), first == UInt8(ascii: "[") || first == UInt8(ascii: "{") else {
          return respondWithProblem(
            connection, sequence, Problem(.badRequest, "The body must be a JSON array, or one event per line as application/x-ndjson."))
        }
        if first == UInt8(ascii: "{") {
          ranges.append(0..<body.byteCount)
        } else {
          var elements = JSONArrayReader(body)
          while let element = try elements.next() {
            if ranges.count >= RequestLimits.batch { return respondWithProblem(connection, sequence, batchTooLargeProblem) }
            ranges.append(element.range)
          }
        }
      } catch {
        return respondWithProblem(connection, sequence, Problem(.badRequest, "The body is not JSON: \(error.description)."))
      }
    }
    if let problem = connection.rateProblem(publishing: ranges.count) { return respondWithProblem(connection, sequence, problem) }
    let batch = PendingBatchPublish(response: sequence, firstMessage: edge.requestNumbers.reserve(ranges.count))
    for (index, range) in ranges.enumerated() {
      switch EventDraft.decode(body, range, isLine: isLines) {
      case .failure(let problem):
        edge.counters.publishErrors += 1
        batch.items.append(.failed(problem))
      case .success(let event):
        if let problem = connection.refusal(of: event) {
          edge.counters.publishErrors += 1
          batch.items.append(.failed(problem))
        } else {
          batch.items.append(.waiting(topic: event.topic))
          batch.waiting += 1
          edge.publishing.enqueue(
            event, sender: connection.sender(of: event), owner: connection.owner, edge.ticket(batch.firstMessage &+ UInt32(index), of: connection))
        }
      }
    }
    if batch.waiting == 0 { respond(with: batch, connection) } else { pendingBatches.append(batch) }
  }

  /// Handles the result of one message of a batch.
  func finishItem(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ connection: Connection) {
    guard let place = pendingBatches.firstIndex(where: { $0.index(of: number) != nil }) else { return }
    let batch = pendingBatches[place]
    guard let index = batch.index(of: number), case .waiting(let topic) = batch.items[index] else { return }
    switch outcome {
    case .accepted(let offset, let time): batch.items[index] = .published(topic: topic, shard, offset, time, isDuplicate: false)
    case .duplicate(let offset, let time): batch.items[index] = .published(topic: topic, shard, offset, time, isDuplicate: true)
    case .refused(let refusal): batch.items[index] = .failed(Problem(ofPublish: refusal))
    }
    batch.waiting -= 1
    guard batch.waiting == 0 else { return }
    pendingBatches.remove(at: place)
    respond(with: batch, connection)
  }

  /// Sends one result for each message, in order. The status is 200 even if some messages failed; their results contain the errors.
  private func respond(with batch: PendingBatchPublish, _ connection: Connection) {
    var body = ByteBuffer(capacity: 128 * batch.items.count + 64)
    var failures = 0
    body.append("{\"results\":[")
    for (index, item) in batch.items.enumerated() {
      if index > 0 { body.append(UInt8(ascii: ",")) }
      switch item {
      case .waiting: preconditionFailure("a batch finished before all of its messages")
      case .published(let topic, let shard, let offset, let time, let isDuplicate):
        var topic = topic
        topic.withUTF8 {
          edge.fanout.renderer.appendPublished(UnsafeRawBufferPointer($0), shard, offset, time, isDuplicate: isDuplicate, into: &body)
        }
      case .failed(let problem):
        failures += 1
        body.append("{\"index\":")
        body.append(decimal: index)
        body.append(",\"error\":")
        problem.append(into: &body)
        body.append(UInt8(ascii: "}"))
      }
    }
    body.append("],\"published\":")
    body.append(decimal: batch.items.count - failures)
    body.append(",\"failed\":")
    body.append(decimal: failures)
    body.append(UInt8(ascii: "}"))
    sendResponse(connection, batch.response) { options, buffer in
      body.withUnsafeBytes { edge.http.appendResponse(.ok, "application/json", $0, options, into: &buffer) { _ in } }
    }
  }

  private var batchTooLargeProblem: Problem { Problem(.contentTooLarge, "A batch can have at most \(RequestLimits.batch) messages. Split it.") }

  private static func firstByte(_ body: RawSpan) -> UInt8? {
    var at = 0
    while at < body.byteCount, body.byte(at: at) <= 0x20 { at += 1 }
    return at < body.byteCount ? body.byte(at: at) : nil
  }
}
