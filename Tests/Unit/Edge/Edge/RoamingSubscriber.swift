import Core
import Testing

@testable import Edge

/// A subscriber as an application sees it: filters, a cursor, and the received messages. It uses any transport,
/// disconnects, stalls, and resumes only with its cursor.
final class RoamingSubscriber {
  enum Mode: CaseIterable {
    case sse, sseJSON, lines, webSocket, poll, longPoll
  }

  let filters: [Filter]
  /// Where the subscription started. It must receive exactly the messages after it.
  let start: Cursor
  private(set) var cursor: Cursor
  private(set) var received: [Int] = []
  private(set) var client: TestClient?
  private(set) var mode = Mode.sse
  private var limit = 0

  init(filters: [Filter], start: Cursor) {
    self.filters = filters
    self.start = start
    cursor = start
  }

  var isStalled: Bool {
    get { client?.isStalled ?? false }
    set { client?.isStalled = newValue }
  }

  func connect(_ mode: Mode, limit: Int, to harness: EdgeHarness) throws {
    self.mode = mode
    self.limit = limit
    let client = try harness.connect(buffer: 4096)
    self.client = client
    switch mode {
    case .webSocket:
      client.send(TestClient.upgrade)
      let topics = filters.map { "\"\($0)\"" }.joined(separator: ",")
      client.sendFrame("{\"op\":\"subscribe\",\"id\":1,\"topics\":[\(topics)],\"cursor\":\"\(cursor)\"}")
    default: sendRequest()
    }
  }

  private func sendRequest() {
    let topics = filters.map {
      "topic=" + $0.description.split(separator: "#", omittingEmptySubsequences: false).joined(separator: "%23")
    }
    let target = "/v1/events?" + topics.joined(separator: "&").replacing("+", with: "%2B") + "&cursor=\(cursor)"
    switch mode {
    case .sse: client?.send(request(target, eventStream))
    case .sseJSON: client?.send(request(target + "&format=json", eventStream))
    case .lines: client?.send(request(target, "Accept: application/x-ndjson"))
    case .poll: client?.send(request(target + "&limit=\(limit)"))
    case .longPoll: client?.send(request(target + "&limit=\(limit)&wait=30"))
    case .webSocket: break
    }
  }

  /// Handles the received responses and polls again. Returns false if they contained no messages.
  @discardableResult func pollAgain() throws -> Bool {
    guard let client, mode == .poll || mode == .longPoll else { return false }
    var heardAny = false
    for answer in client.responses() {
      #expect(answer.status == 200 || answer.status == 204)
      #expect(!answer.body.contains("\"gap\""))
      let numbers = answer.body.all(between: "\"data\":\"", and: " ").compactMap { Int($0) }
      #expect(numbers.count <= limit)
      heardAny = heardAny || !numbers.isEmpty
      received += numbers
      cursor = try Cursor(parsing: try #require(answer["Tidings-Cursor"]))
      sendRequest()
    }
    return heardAny
  }

  /// Disconnects. Everything that was received completely counts.
  func disconnect() throws {
    guard let client else { return }
    try pollAgain()
    switch mode {
    case .sse, .sseJSON:
      for event in client.events() {
        #expect(event.type == "message")
        received.append(
          try number(in: mode == .sse ? event.data : try #require(event.data.text(between: "\"data\":\"", and: "\""))))
      }
      if !client.lastEventID.isEmpty { cursor = try Cursor(parsing: client.lastEventID) }
    case .lines:
      // The last line may be incomplete.
      let text = String(decoding: client.body, as: UTF8.self)
      for line in text.split(separator: "\n", omittingEmptySubsequences: false).dropLast() where !line.isEmpty {
        try handleEvent(String(line))
      }
    case .webSocket:
      for message in client.messages() {
        #expect(!message.contains("\"op\":\"gap\"") && !message.contains("\"op\":\"error\""))
        if message.hasPrefix("{\"op\":\"event\"") { try handleEvent(message) }
      }
    case .poll, .longPoll: break
    }
    client.close()
    self.client = nil
  }

  private func handleEvent(_ event: String) throws {
    received.append(try number(in: try #require(event.text(between: "\"data\":\"", and: "\""))))
    let position = try #require(event.text(between: "\"position\":\"", and: "\"")).split(separator: ".")
    cursor.advance(to: Position(ShardID(try #require(UInt16(position[0]))), Offset(try #require(UInt64(position[1])))))
  }

  private func number(in data: String) throws -> Int { try #require(Int(data.prefix { $0 != " " })) }

  /// The messages that it must have received from a shard by now.
  func expected(of shard: ModelShard, in map: ShardMap) -> [Int] {
    let later = shard.log[Int(map.offset(of: shard.id, in: start).value)...]
    return later.filter { record in filters.contains { $0.matches(record) } }.map(RoamingSubscriber.number)
  }

  static func number(of record: Bytes) -> Int {
    Int(String(decoding: record.view.payload, as: UTF8.self).prefix { $0 != " " }) ?? -1
  }
}
