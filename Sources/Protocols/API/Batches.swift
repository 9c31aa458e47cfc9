internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import ShardAPI

/// `POST /v1/publish`: a JSON array of events, or one event per line. Each event is published or fails on its own.
final class Batch {
  private enum Item {
    case waiting(topic: Range<Int>)
    case published(topic: Range<Int>, ShardID, Offset, WallTime, isDuplicate: Bool)
    case failed(Problem)
  }

  /// Other clients can have their turn after this many events.
  private static let eventsPerStep = 256

  /// The input and its limits, which are kept only until all events are published.
  private struct Source {
    let body: Bytes
    let events: [BatchEvent]
    let isLines: Bool
    let shared: MessageProperties
    var roomForProperties: Int
    var memory: Reservation?
  }

  private let request: Request
  private var items: [Item] = []
  /// The topics that `items` refer to. They are copied, because slices would keep the whole body in memory until the
  /// last result.
  private var topics = ByteBuffer()
  /// The events without a result.
  private var remaining: Int

  private init(_ request: Request, count: Int) {
    self.request = request
    remaining = count
    items.reserveCapacity(min(count, Self.eventsPerStep))
  }

  static func publish(_ request: Request) throws(Problem) {
    let client = request.client
    let body = request.body
    let span = request.headSpan
    let type = request.head.first(.contentType)
    let isLines =
      type.map {
        MediaType.matches("application/x-ndjson", $0, in: span) || MediaType.matches("application/jsonl", $0, in: span)
      } ?? false
    let events = try findEvents(in: body.bytes, isLines: isLines)
    let shared = try request.properties()
    // Limit the total size of properties. Each record repeats the request's headers, and an array's name for each
    // element, so a small request could otherwise expand to any size.
    let roomForProperties = body.count + RequestLimits.unansweredBytes
    guard shared.size * events.count <= roomForProperties else { throw propertiesTooLarge }
    let source = Source(
      body: body, events: events, isLines: isLines, shared: shared, roomForProperties: roomForProperties)
    try client.admitRequest { Batch(request, count: events.count).publishRest(of: source) }
  }

  /// Publishes the remaining events, over several turns if necessary. The client's later input waits meanwhile, so its
  /// next request can neither overtake the batch nor change the user.
  private func publishRest(of source: Source) {
    var source = source
    let client = request.client
    while items.count < source.events.count {
      publishStep(of: &source)
      guard items.count < source.events.count, client.yieldTurn() else { continue }
      if source.memory == nil {
        let eventBytes = MemoryLayout<Item>.stride + MemoryLayout<BatchEvent>.stride
        client.reserve(source.body.count + source.events.count * eventBytes, in: &source.memory)
      }
      let rest = source
      return client.runInTurn { self.publishRest(of: rest) }
    }
    respondIfComplete()
  }

  private func publishStep(of source: inout Source) {
    let step = items.count..<min(source.events.count, items.count + Self.eventsPerStep)
    let first = request.edge.requestNumbers.reserve(step.count)
    var waiting = 0
    for (index, event) in source.events[step].enumerated() {
      let item = publish(event, of: &source, as: first &+ UInt32(index))
      if case .waiting = item { waiting += 1 } else { remaining -= 1 }
      items.append(item)
    }
    guard waiting > 0 else { return }
    request.awaitPublishes(from: first, count: step.count) { [self] index, shard, outcome in
      if finish(step.lowerBound + index, shard, outcome) { waiting -= 1 }
      return waiting > 0
    }
  }

  private func publish(_ event: BatchEvent, of source: inout Source, as number: UInt32) -> Item {
    let body = source.body
    let start = topics.count
    do throws(Problem) {
      if source.shared.isEmpty, source.roomForProperties >= 0,
        try event.publishIfPlain(from: body.bytes, by: request.client, as: number)
      {
        topics.append(body.bytes.extracting(event.topic))
      } else {
        let draft = try decode(event, of: &source)
        try draft.publish(by: request.client, as: number)
        topics.append(draft.topic)
      }
    } catch { return .failed(error) }
    return .waiting(topic: start..<topics.count)
  }

  private func decode(_ event: BatchEvent, of source: inout Source) throws(Problem) -> EventDraft {
    let body = source.body
    do throws(Problem) {
      guard source.roomForProperties >= 0 else { throw Self.propertiesTooLarge }
      let draft = try EventDraft.decode(body.bytes, event.range, isLine: source.isLines, defaults: source.shared).get()
      source.roomForProperties -= draft.properties.size
      return draft
    } catch {
      request.edge.counters.publishErrors += 1
      throw request.client.recorded(error)
    }
  }

  private static var propertiesTooLarge: Problem {
    Problem(.contentTooLarge, "The properties of this batch are too large in total. Split it.")
  }

  private static func findEvents(in body: RawSpan, isLines: Bool) throws(Problem) -> [BatchEvent] {
    var events: [BatchEvent] = []
    let first = body.withUnsafeBytes { $0.first { $0 > 0x20 } }
    do throws(JSONError) {
      if isLines {
        var lines = JSONLinesReader(body)
        while events.count <= RequestLimits.batch, let line = lines.next() {
          events.append(BatchEvent(line: line.range, of: body))
        }
      } else if first == UInt8(ascii: "[") {
        var elements = JSONArrayReader(body)
        while events.count <= RequestLimits.batch {
          var event = BatchEvent()
          guard let element = try elements.next(visit: { event.add($0, isEscaped: $1, in: body) }) else { break }
          event.range = element.range
          events.append(event)
        }
      } else {
        events = [BatchEvent(range: try JSONValidator.rangeOfValue(in: body))]
      }
    } catch { throw Problem(.badRequest, "The body is not JSON: \(error.description).") }
    guard isLines || first == UInt8(ascii: "[") || first == UInt8(ascii: "{") else {
      throw Problem(.badRequest, "The body must be a JSON array, or one event per line as application/x-ndjson.")
    }
    guard events.count <= RequestLimits.batch else {
      throw Problem(.contentTooLarge, "A batch can have at most \(RequestLimits.batch) messages. Split it.")
    }
    return events
  }

  /// Handles the result of one message. Returns false if it has one already.
  private func finish(_ index: Int, _ shard: ShardID, _ outcome: PublishResult.Outcome) -> Bool {
    guard case .waiting(let topic) = items[index] else { return false }
    switch outcome {
    case .accepted(let offset, let time):
      items[index] = .published(topic: topic, shard, offset, time, isDuplicate: false)
    case .duplicate(let offset, let time):
      items[index] = .published(topic: topic, shard, offset, time, isDuplicate: true)
    case .refused(let refusal): items[index] = .failed(Problem(ofPublish: refusal))
    }
    remaining -= 1
    respondIfComplete()
    return true
  }

  private func respondIfComplete() {
    guard remaining == 0 else { return }
    // A large response waits for the client's turn, because one reply from a shard can complete many batches.
    if items.count > Self.eventsPerStep { request.client.runInTurn(respond) } else { respond() }
  }

  /// Sends one result for each message, in order. The status is 200 even if some messages failed; their results contain
  /// the errors.
  private func respond() {
    var failures = 0
    let topics = topics.withUnsafeBytes { Bytes(copying: $0) }
    let renderer = request.edge.renderer
    let body = Bytes.object { json in
      json.array("results") { json in
        for (index, item) in items.enumerated() {
          switch item {
          case .waiting: preconditionFailure("a batch finished before all of its messages")
          case .published(let topic, let shard, let offset, let time, let isDuplicate):
            json.value(nil) { buffer in
              renderer.appendPublished(
                topics.bytes.extracting(topic), shard, offset, time, isDuplicate: isDuplicate, into: &buffer)
            }
          case .failed(let problem):
            failures += 1
            json.object { json in
              json.member("index", index)
              json.object("error") { $0.members(of: problem) }
            }
          }
        }
      }
      json.member("published", items.count - failures)
      json.member("failed", failures)
    }
    request.respond(.ok, body)
  }
}
