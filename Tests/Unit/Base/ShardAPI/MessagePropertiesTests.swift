import Core
import ShardAPI
import Testing

@Suite("Properties of messages")
struct MessagePropertiesTests {
  private func withRecord(_ field: [UInt8], lease: Lease? = nil, _ body: (RecordView) -> Void) {
    var draft = RecordDraft()
    draft.sender = Bytes("ann")
    draft.lease = lease
    var buffer = ByteBuffer()
    draft.encode(topic: "t", properties: field, payload: [7], into: &buffer)
    buffer.withUnsafeBytes { body(RecordView(trusting: $0.baseAddress!)) }
  }

  private var example: MessageProperties {
    var properties = MessageProperties()
    properties.responseTopic = Bytes("r")
    // It looks like a lease.
    properties.correlationData = Bytes([3, 1, 0, 0, 0])
    properties.pairs = [(Bytes("a"), Bytes("1")), (Bytes("a"), Bytes())]
    return properties
  }

  @Test("They are stored as in MQTT, with or without a lease", arguments: [nil, Lease.standard])
  func layout(lease: Lease?) {
    let expected: [UInt8] = [8, 0, 1, 114, 9, 0, 5, 3, 1, 0, 0, 0, 38, 0, 1, 97, 0, 1, 49, 38, 0, 1, 97, 0, 0]
    withRecord(example.encoded.array, lease: lease) { record in
      let inPacket = Bytes(copying: MessageProperties.inMQTTFormat(record.span))
      #expect(inPacket.array == expected)
      #expect(MessageProperties(record).encoded == example.encoded)
      #expect(MessageProperties.lease(in: record) == lease)
    }
    withRecord([], lease: lease) { record in
      #expect(MessageProperties(record).isEmpty && MessageProperties.lease(in: record) == lease)
    }
  }

  @Test("The largest properties fit into a record with a lease and the longest sender")
  func largest() {
    var properties = MessageProperties()
    properties.responseTopic = Bytes("r")
    properties.correlationData = Bytes([UInt8](repeating: 0, count: MessageProperties.maximumSize - 1))
    var draft = RecordDraft()
    draft.lease = .standard
    #expect(properties.encoded.count + draft.addedLength <= RecordLayout.longestProperties)
  }

  @Test("A field that ends anywhere is read up to its last complete property")
  func truncated() {
    let field = example.encoded.array
    for count in 0..<field.count {
      withRecord(Array(field.prefix(count))) { #expect(field.starts(with: MessageProperties($0).encoded.array)) }
    }
  }
}
