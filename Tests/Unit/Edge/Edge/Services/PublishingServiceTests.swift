import Core
import EdgeKit
import Testing

@testable import Edge
@testable import ShardAPI

@Suite("Publishing, without an edge")
struct PublishingServiceTests {
  private let service = PublishingService(shardMap: ShardMap(4), key: EdgeKey(edge: 7))

  private func topic(in shard: Int) -> String {
    (0...).lazy.map { "t\($0)" }.first { ShardMap(4).shard(of: Bytes($0)).index == shard }!
  }

  private func ticket(_ number: UInt32) -> Ticket { Ticket(.connection(0), number) }

  private func publish(
    _ number: UInt32, in shard: Int, from client: UInt32 = 0, at time: Instant = .zero, key: String = ""
  ) {
    service.beginInput(of: SlotKey(index: client, generation: 0), at: time)
    enqueue(Bytes("\(number)"), in: shard, key: key, ticket(number))
  }

  private func enqueue(
    _ payload: Bytes, in shard: Int = 0, key: String = "", owner: Owner = .implicit, _ ticket: Ticket,
    _ change: (inout NewMessage) -> Void = { _ in }
  ) {
    let topic = Bytes(topic(in: shard))
    let key = Bytes(key)
    var message = NewMessage(topic: topic.bytes, key: key.bytes, payload: payload.bytes)
    change(&message)
    service.enqueue(&message, owner: owner, chargedTo: owner, isServer: false, ticket)
  }

  /// What `read` finds in each record that is sent, by shard.
  private func flush<Value>(_ read: (RecordView) -> Value) -> [Int: [Value]] {
    var sent: [Int: [Value]] = [:]
    service.flush(at: .zero) { shard, batch in
      #expect(sent[shard.index] == nil, "one batch for each shard")
      batch.records.withUnsafeBytes { records in
        #expect(RecordSequence(trusting: records).map(\.length) == batch.entries.map(\.length))
        sent[shard.index] = RecordSequence(trusting: records).map(read)
      }
    }
    return sent
  }

  @Test("The messages of a turn are sent once, in order, as one batch for each shard")
  func batches() {
    for number in 0..<5 { publish(UInt32(number), in: number % 2 * 3) }
    #expect(service.hasMessages)
    #expect(flush { Bytes(copying: $0.payload).text } == [0: ["0", "2", "4"], 3: ["1", "3"]])
    #expect(!service.hasMessages)
    #expect(flush(\.length).isEmpty)
  }

  @Test("A batch is freed as soon as its receiver no longer needs it")
  func largeBatch() {
    enqueue(Bytes([UInt8](repeating: 1, count: 100_000)), ticket(1))
    weak var sent: PublishBatch?
    service.flush(at: .zero) {
      sent = $1
      #expect(sent != nil)
    }
    #expect(sent == nil)
  }

  @Test("No batch exceeds the limit that links have, unless it is a single record, and the messages keep their order")
  func limit() {
    let sizes = [1, 3 << 20, 2 << 20, 1, 5 << 20, 1, 1]
    for (number, size) in sizes.enumerated() {
      enqueue(Bytes([UInt8](repeating: 0xff, count: size)), ticket(UInt32(number)))
    }
    #expect(service.isFull)
    var sent: [[UInt32]] = []
    service.flush(at: .zero) { _, batch in
      #expect(PublishBatch.isWithinLimit(bytes: batch.records.count, records: batch.entries.count))
      sent.append(batch.entries.map(\.ticket.number))
    }
    #expect(sent == [[0, 1], [2, 3], [4], [5, 6]])
    #expect(!service.isFull)
  }

  @Test("The records of one request stay in one batch")
  func requests() {
    let payload = Bytes([UInt8](repeating: 0xff, count: 1 << 20))
    for number: UInt32 in 0..<5 {
      enqueue(payload, ticket(number)) { $0.continuesRequest = number > 2 }
    }
    var sent: [[UInt32]] = []
    service.flush(at: .zero) { _, batch in
      let lengths = batch.records.withUnsafeBytes { RecordSequence(trusting: $0).map(\.length) }
      #expect(lengths == batch.entries.map(\.length))
      sent.append(batch.entries.map(\.ticket.number))
    }
    #expect(sent == [[0, 1], [2, 3, 4]])
  }

  @Test("A message keeps its publisher's key, and all others get distinct keys for retries")
  func keys() {
    for key in ["", "mine", ""] { publish(1, in: 0, key: key) }
    #expect(
      flush { EdgeKey.parts(of: $0.key).map { "\($0.number)" } ?? Bytes(copying: $0.key).text } == [
        0: ["1", "mine", "2"]
      ])
  }

  @Test("A message names its owner, and is retried and ordered like one without")
  func owners() throws {
    for (key, retain, owner) in [
      ("", true, "user:ann"), ("", false, "user:ann"), ("mine", true, "user:bob"), ("", true, ""),
    ] {
      enqueue(Bytes("x"), key: key, owner: try #require(Owner(owner)), .none) { $0.draft.flags = retain ? .retain : [] }
    }
    let found = flush {
      "\(Bytes(copying: $0.owner).text) \(EdgeKey.parts(of: $0.messageKey)?.number ?? 0) \(PublishOrder($0).number)"
    }
    #expect(found == [0: ["user:ann 1 1", "user:ann 2 2", "user:bob 0 0", " 3 3"]])
  }

  @Test("A payload counts as text or JSON only if it is")
  func payloads() {
    let flags = [Bytes("{}"), Bytes("{"), Bytes([0xff])].map { RecordFlags(payload: $0.bytes, isJSON: true) }
    #expect(flags == [[.text, .json], .text, []])
  }
}
