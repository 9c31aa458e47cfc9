internal import Core
internal import EdgeKit
internal import Feeds
internal import HTTP
internal import HTTPServer
internal import JSON

/// `POST /v1/publish`: a JSON array of events, or one event per line. Each event is published or fails on its own.
final class Batch {
  private enum Item {
    case waiting(topic: String)
    case published(topic: String, ShardID, Offset, WallTime, isDuplicate: Bool)
    case failed(Problem)
  }

  private let request: Request
  private var items: [Item] = []
  private var waiting = 0

  private init(_ request: Request) { self.request = request }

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
    var roomForProperties = body.count + RequestLimits.unansweredBytes
    guard shared.size * ranges.count <= roomForProperties else { throw propertiesTooLarge }
    let batch = Batch(request)
    let first = request.edge.requestNumbers.reserve(ranges.count)
    try client.admitRequest {
    for (index, range) in ranges.enumerated() {
      switch roomForProperties < 0
        ? .failure(propertiesTooLarge) : EventDraft.decode(body.bytes, range, isLine: isLines, defaults: shared)
      {
      case .failure(let problem):
        request.edge.counters.publishErrors += 1
        batch.items.append(.failed(client.recorded(problem)))
      case .success(let event):
        roomForProperties -= event.properties.size
        do throws(Problem) {
          try event.publish(by: client, as: first &+ UInt32(index))
          batch.items.append(.waiting(topic: event.topic))
          batch.waiting += 1
        } catch { batch.items.append(.failed(error)) }
      }
    }
    }
    if batch.waiting == 0 {
      batch.respond()
    } else {
      request.awaitPublishes(from: first, count: ranges.count, then: batch.finish)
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

  /// Handles the result of one message. Returns whether others are missing.
  private func finish(_ index: Int, _ shard: ShardID, _ outcome: PublishResult.Outcome) -> Bool {
    guard case .waiting(let topic) = items[index] else { return true }
    switch outcome {
    case .accepted(let offset, let time):
      items[index] = .published(topic: topic, shard, offset, time, isDuplicate: false)
    case .duplicate(let offset, let time):
      items[index] = .published(topic: topic, shard, offset, time, isDuplicate: true)
    case .refused(let refusal): items[index] = .failed(Problem(ofPublish: refusal))
    }
    waiting -= 1
    if waiting == 0 { respond() }
    return waiting > 0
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
          case .published(var topic, let shard, let offset, let time, let isDuplicate):
            json.value(nil) { buffer in
              topic.withUTF8 {
                renderer.appendPublished(
                  UnsafeRawBufferPointer($0).bytes, shard, offset, time, isDuplicate: isDuplicate, into: &buffer)
              }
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
