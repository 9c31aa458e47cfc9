import Core
import EdgeKit
import Reading
import ShardAPI
import Testing

@testable import API
@testable import Edge
@testable import Hosting
@testable import Linux

@Suite("Fan-out, without an edge")
final class FanoutTests {
  private let fanout: Fanout
  private var clients: [TestClient] = []
  private var offset = Offset.zero
  private let time = WallTime(milliseconds: 1000)

  init() throws {
    let loop = try FakeLoop()
    fanout = Fanout(
      host: loop, sockets: EdgeSockets(loop), cluster: ClusterID(1), shardMap: ShardMap(2), limits: FanoutLimits())
    fanout.addFormat(
      ServerSentEventEncoder(fanout.renderer, isJSON: false, isChunked: false), of: Transport("sse", index: 0))
    fanout.addFormat(JSONLineEncoder(fanout.renderer, isChunked: false), of: Transport("ndjson", index: 1))
  }

  deinit {
    for client in clients {
      client.serverEnd.close()
      client.close()
    }
  }

  @discardableResult private func subscribe(
    _ filters: String..., as format: EventFormat = .sseUntilClose, isStalled: Bool = false
  ) throws -> Audience {
    let audience = fanout.audience(format, try filters.map { try Filter($0) }, now: .zero)
    let client = try TestClient(buffer: nil)
    _ = audience.join(
      SlotKey(index: UInt32(clients.count), generation: 0), socket: ClientSocket(client.serverEnd.rawValue),
      stalled: isStalled)
    clients.append(client)
    return audience
  }

  private func push(_ topic: String, _ payload: String) {
    var draft = RecordDraft()
    var record = ByteBuffer()
    draft.flags = .text
    draft.encode(topic: topic, payload: Array(payload.utf8), into: &record)
    offset = offset.next
    record.withUnsafeMutableBytes {
      RecordStamp(offset: offset, previous: .zero, time: time, term: 1).stamp($0.baseAddress!)
    }
    let shard = ShardMap(2).shard(of: Bytes(topic))
    record.withUnsafeBytes { fanout.deliver(RecordView(trusting: $0.baseAddress!), shard, now: .zero, wallTime: time) }
  }

  @discardableResult private func flush(writes: Int = .max) -> Bool {
    var budget = writes
    return fanout.flush(budget: &budget, wallTime: time) { Issue.record("unexpected: \($0)") }
  }

  /// The payloads that each client has received, joined.
  private var received: [String] {
    clients.map { client in
      client.receive()
      return Bytes(client.received).text.split(separator: "\n").filter { $0.hasPrefix("data: ") }.map {
        $0.dropFirst(6)
      }.joined()
    }
  }

  @Test("A subscriber receives each matching message once, and all messages of a turn in one write")
  func matching() throws {
    try subscribe("a/1")
    try subscribe("a/+", "a/1")
    try subscribe("b")
    for (topic, payload) in [("a/1", "x"), ("a/2", "y"), ("a/1", "z")] { push(topic, payload) }
    #expect(flush())
    #expect(received == ["xz", "xyz", ""])
    #expect(fanout.counters.writes == 2)
  }

  @Test("Subscribers get only what their selection accepts, and share a stream if their selections are equal")
  func selections() throws {
    func only(_ text: String) -> EventFormat {
      .sseUntilClose.selecting(MessageSelection(key: Bytes(text), weight: 0) { $0.payload.elementsEqual(text.utf8) })
    }
    for format in [only("x"), only("x"), only("y"), .sseUntilClose] { try subscribe("a", as: format) }
    for payload in ["x", "y", "x"] { push("a", payload) }
    flush()
    #expect(received == ["xx", "xx", "y", "xyx"])
    #expect(fanout.audienceCount == 3 && fanout.renderings == 3)
  }

  @Test("A message is rendered once for each format, whatever the filters are")
  func renderedOnce() throws {
    #expect(try subscribe("a") === subscribe("a"))
    for filter in ["#", "+"] { try subscribe(filter) }
    try subscribe("a", as: .ndjsonUntilClose)
    push("a", "x")
    #expect(fanout.renderings == 2)
  }

  @Test("When the writes of a turn are used up, the next subscribers also receive what has arrived since")
  func budget() throws {
    for _ in 0..<3 { try subscribe("a") }
    push("a", "x")
    #expect(!flush(writes: 1))
    push("a", "y")
    #expect(!flush(writes: 2))
    #expect(received == ["x", "xy", "xy"])
    #expect(flush())
    #expect(received == ["xy", "xy", "xy"])
  }

  @Test("A stalled subscriber does not delay the others, and holds memory only up to a limit")
  func stalled() throws {
    let audience = try subscribe("a", isStalled: true)
    try subscribe("a")
    var cursors: [[Offset]] = []
    for _ in 0..<30 {
      push("a", String(repeating: "x", count: 10_000))
      var budget = 100
      _ = fanout.flush(budget: &budget, wallTime: time) { event in
        guard case .fellBehind(audience.members[0].connection) = event else {
          return _ = Issue.record("unexpected: \(event)")
        }
        cursors.append(audience.stream.cursor(at: audience.members[0].position))
        audience.leave(at: 0) { _, _ in }
      }
      clients[1].receive()
      #expect(audience.stream.byteCount <= fanout.limits.readerBuffer)
    }
    #expect(cursors == [[.zero]])
    #expect(received.map(\.utf8.count) == [0, 300_000])
    #expect(audience.stream.isEmpty)
  }

  @Test("The filters of an audience are released with it")
  func removal() throws {
    let audience = try subscribe("#")
    #expect(fanout.feeds.map(\.heldFilters) == [1, 1])
    audience.leave(at: 0) { _, _ in }
    fanout.removeAudience(audience)
    #expect(fanout.feeds.map(\.heldFilters) == [0, 0])
    #expect(try subscribe("#") !== audience)
  }
}

extension EventFormat {
  fileprivate static let sseUntilClose = EventFormat(index: 1)
  fileprivate static let ndjsonUntilClose = EventFormat(index: 2)
}
