internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import ShardAPI

/// `POST /v1/publish`: a JSON array of events, or one event per line. Each event is published or fails on its own.
final class Batch {
  private enum Item {
    case waiting(topic: Bytes)
    case published(topic: Bytes, ShardID, Offset, WallTime, isDuplicate: Bool)
    case failed(Problem)
  }

  /// Other clients can have their turn after this many events.
  private static let eventsPerStep = 256

  /// What is needed until all events are published.
  private struct Source {
    let body: Bytes
    let ranges: [Range<Int>]
    let isLines: Bool
    let shared: MessageProperties
    var roomForProperties: Int
    var memory: Reservation?
  }

  private let request: Request
  private var items: [Item] = []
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
    let ranges = try events(in: body.bytes, isLines: isLines)
    let shared = try request.properties()
    // Each record repeats the headers, and the name of an array for each element. So a small request could become
    // records of any size.
    let roomForProperties = body.count + RequestLimits.unansweredBytes
    guard shared.size * ranges.count <= roomForProperties else { throw propertiesTooLarge }
    let source = Source(
      body: body, ranges: ranges, isLines: isLines, shared: shared, roomForProperties: roomForProperties)
    try client.admitRequest { Batch(request, count: ranges.count).publishRest(of: source) }
  }

  /// The client's further input waits for the rest, so its next request neither overtakes it nor changes the user.
  private func publishRest(of source: Source) {
    var source = source
    let client = request.client
    while items.count < source.ranges.count {
      publishStep(of: &source)
      guard items.count < source.ranges.count, client.yieldTurn() else { continue }
      if source.memory == nil {
        client.reserve(source.body.count + source.ranges.count * MemoryLayout<Item>.stride, in: &source.memory)
      }
      let rest = source
      return client.runInTurn { self.publishRest(of: rest) }
    }
    respondIfComplete()
  }

  private func publishStep(of source: inout Source) {
    let step = items.count..<min(source.ranges.count, items.count + Self.eventsPerStep)
    let first = request.edge.requestNumbers.reserve(step.count)
    var waiting = 0
    for (index, range) in source.ranges[step].enumerated() {
      let item = publishEvent(at: range, of: &source, as: first &+ UInt32(index))
      if case .waiting = item { waiting += 1 } else { remaining -= 1 }
      items.append(item)
    }
    guard waiting > 0 else { return }
    request.awaitPublishes(from: first, count: step.count) { [self] index, shard, outcome in
      if finish(step.lowerBound + index, shard, outcome) { waiting -= 1 }
      return waiting > 0
    }
  }

  private func publishEvent(at range: Range<Int>, of source: inout Source, as number: UInt32) -> Item {
    let body = source.body
    switch source.roomForProperties < 0
      ? .failure(Self.propertiesTooLarge)
      : EventDraft.decode(body.bytes, range, isLine: source.isLines, defaults: source.shared)
    {
    case .failure(let problem):
      request.edge.counters.publishErrors += 1
      return .failed(request.client.recorded(problem))
    case .success(let event):
      source.roomForProperties -= event.properties.size
      do throws(Problem) { try event.publish(by: request.client, as: number) } catch { return .failed(error) }
      return .waiting(topic: event.topic)
    }
  }

  private static var propertiesTooLarge: Problem {
    Problem(.contentTooLarge, "The properties of this batch are too large in total. Split it.")
  }

  /// Finds the events in the body.
  private static func events(in body: RawSpan, isLines: Bool) throws(Problem) -> [Range<Int>] {
    var ranges: [Range<Int>] = []
    if isLines {
      var lines = JSONLinesReader(body)
      while ranges.count <= RequestLimits.batch, let line = lines.next() { ranges.append(line.range) }
    } else {
      if let error = JSONValidator.validate(body) {
        throw Problem(.badRequest, "The body is not JSON: \(error.description).")
      }
      let first = body.withUnsafeBytes { $0.first { $0 > 0x20 } }
      if first == UInt8(ascii: "{") { return [0..<body.byteCount] }
      guard first == UInt8(ascii: "[") else {
        throw Problem(.badRequest, "The body must be a JSON array, or one event per line as application/x-ndjson.")
      }
      do throws(JSONError) {
        var elements = JSONArrayReader(body)
        while ranges.count <= RequestLimits.batch, let element = try elements.next() { ranges.append(element.range) }
      } catch { throw Problem(.badRequest, "The body is not JSON: \(error.description).") }
    }
    guard ranges.count <= RequestLimits.batch else {
      throw Problem(.contentTooLarge, "A batch can have at most \(RequestLimits.batch) messages. Split it.")
    }
    return ranges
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
    // One reply of a shard can complete many batches.
    if items.count > Self.eventsPerStep { request.client.runInTurn(respond) } else { respond() }
  }

  /// Sends one result for each message, in order. The status is 200 even if some messages failed; their results contain
  /// the errors.
  private func respond() {
    var failures = 0
    let renderer = request.edge.renderer
    let body = Bytes.object { json in
      json.array("results") { json in
        for (index, item) in items.enumerated() {
          switch item {
          case .waiting: preconditionFailure("a batch finished before all of its messages")
          case .published(let topic, let shard, let offset, let time, let isDuplicate):
            json.value(nil) { buffer in
              renderer.appendPublished(topic.bytes, shard, offset, time, isDuplicate: isDuplicate, into: &buffer)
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
