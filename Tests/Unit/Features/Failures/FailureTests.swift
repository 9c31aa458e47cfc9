import Core
import EdgeKit
import ShardAPI
import Testing

@testable import Failures

@Suite("The copy of a message that was given up")
struct FailureTests {
  private static let position = Position(ShardID(2), Offset(17))

  private func record(properties pairs: [(String, String)], flags: RecordFlags = []) -> Bytes {
    var properties = MessageProperties()
    properties.pairs = pairs.map { (Bytes($0), Bytes($1)) }
    var draft = RecordDraft()
    draft.flags = flags
    draft.sender = Bytes("ann")
    draft.timeToLiveMilliseconds = 5
    var buffer = ByteBuffer()
    draft.encode(
      topic: "orders/\u{feff}1", type: "paid", key: "k", properties: properties.encoded.array, payload: [0xff, 0],
      into: &buffer
    )
    return buffer.freeze()
  }

  private func copy(of record: Bytes, _ receiver: Failure.Receiver, reason: String = "no") -> Bytes {
    record.withRecord {
      Failure(of: $0, at: Self.position, receiver, attempts: 3, reason: reason).copy(of: $0, key: Bytes())
    }
  }

  @Test("It gives back the message, and has none of its effects")
  func roundTrip() throws {
    let copy = copy(of: record(properties: [("colour", "red")], flags: [.retain, .close]), .webhook("shop"))
    copy.withRecord {
      #expect($0.flags == .sender && $0.timeToLiveMilliseconds == 0 && $0.key.isEmpty)
      #expect(Bytes(copying: $0.topic) == Failure.topic.bytes)
    }
    let failure = try #require(copy.withRecord(Failure.init(in:)))
    #expect(
      failure.receiver == .webhook("shop") && failure.attempts == 3 && failure.position == ClientPosition(Self.position)
    )
    copy.withRecord { failure.original(from: $0, data: nil) }.withRecord { original in
      let texts = [original.topic, original.type, original.sender].map { Bytes(copying: $0).text }
      #expect(texts == ["orders/\u{feff}1", "paid", "ann"] && Array(original.payload) == [0xff, 0])
      #expect(
        original.offset == Self.position.offset && MessageProperties(original).pairs.map(\.name) == [Bytes("colour")])
    }
  }

  @Test("A publisher cannot choose where its message is sent again")
  func forgery() {
    let group = Failure.Receiver.group(name: "printers", owner: "", filter: "orders/#")
    let copy = copy(of: record(properties: [("failed-webhook", "billing"), ("failed-owner", "user:bob")]), group)
    #expect(copy.withRecord(Failure.init(in:))?.receiver == group)
  }

  @Test("A message with the most properties and any reason can be copied")
  func limits() throws {
    let full = record(properties: [("large", String(repeating: "x", count: MessageProperties.maximumSize - 10))])
    let copy = copy(of: full, .webhook("shop"), reason: String(repeating: "a\n", count: 100_000))
    let failure = try #require(copy.withRecord(Failure.init(in:)))
    #expect(failure.reason == String(repeating: "a ", count: Failure.longestReason / 2))
  }
}
