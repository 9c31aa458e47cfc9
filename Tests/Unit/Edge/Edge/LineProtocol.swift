import Core
import Feeds
import Reading

@testable import Edge

/// A protocol for scripts and simple devices. Every command is one line of text.
///
/// ```
/// SUB FILTER        subscribes; each message arrives as one line of JSON
/// PUB TOPIC TEXT    publishes; the answer is "OK POSITION" or "ERR REASON"
/// ```
final class LineProtocol: StreamingProtocol {
  static let longestLine = 64 << 10

  /// JSON objects, one per line. All clients with the same filter share one rendered stream.
  let format = EventFormat.ndjsonUntilClose
  let transport = Transport.ndjson

  func receive(_ input: UnsafeMutableRawBufferPointer, from connection: Connection) -> Int {
    var start = 0
    while !connection.isClosed, let end = input[start...].firstIndex(of: UInt8(ascii: "\n")) {
      handle(String(decoding: input[start..<end], as: UTF8.self), connection)
      start = end + 1
    }
    guard input.count - start <= Self.longestLine else {
      answer("ERR A line can have at most \(Self.longestLine) bytes.", connection)
      connection.edge.closeWhenSent(connection)
      return input.count
    }
    return start
  }

  private func handle(_ line: String, _ connection: Connection) {
    let words = line.split(separator: " ", maxSplits: 2)
    switch (words.first, words.count) {
    case ("SUB", 2): subscribe(String(words[1]), connection)
    case ("PUB", 3): publish(String(words[1]), String(words[2]), connection)
    default: answer("ERR Use SUB FILTER or PUB TOPIC TEXT.", connection)
    }
  }

  private func answer(_ line: String, _ connection: Connection) {
    connection.output.own.append(text: line + "\n")
    connection.edge.scheduleWrite(connection)
  }

  // MARK: Publishing

  private func publish(_ topic: String, _ text: String, _ connection: Connection) {
    if let problem = Bytes(topic).withUnsafeBytes(Topic.validationError) { return answer("ERR \(problem.description)", connection) }
    var event = EventDraft()
    event.topic = topic
    event.payload = Bytes(text)
    if let problem = connection.refusal(of: event) { return answer("ERR \(problem.detail)", connection) }
    _ = connection.publish(event)
  }

  /// The message is stored, or it was refused.
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ connection: Connection) {
    switch outcome {
    case .accepted(let offset, _), .duplicate(let offset, _): answer("OK \(Position(shard, offset))", connection)
    case .refused(let error): answer("ERR \(Problem(error).detail)", connection)
    }
  }

  // MARK: Subscribing

  private func subscribe(_ filter: String, _ connection: Connection) {
    guard connection.reader == nil, connection.audience == nil else { return answer("ERR This connection has a subscription.", connection) }
    do throws(TopicError) {
      let filter = try Filter(filter)
      if let problem = connection.edge.reading.refusal(of: [filter], connection) { return answer("ERR \(problem.detail)", connection) }
      connection.edge.reading.subscribe(connection, to: ReadQuery(filters: [filter], start: .latest), as: format)
    } catch {
      answer("ERR \(error.description)", connection)
    }
  }
}
