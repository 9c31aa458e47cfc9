import Core
import Testing

@Suite("Record")
struct RecordTests {
  static var stamp: RecordStamp {
    RecordStamp(offset: Offset(1042), previous: Offset(1040), time: WallTime(milliseconds: 1_754_000_000_123), term: 3)
  }

  private func record(
    topic: String = "orders/42", type: String = "created", contentType: String = "text/plain", key: String = "k-1",
    properties: [UInt8] = [1, 2, 3], payload: [UInt8] = Array("two coffees".utf8), padding: Int = 0
  ) -> [UInt8] {
    var draft = RecordDraft()
    draft.flags = [.retain, .text]
    draft.timeToLiveMilliseconds = 30_000
    draft.publisher = 77
    var buffer = ByteBuffer()
    buffer.append([UInt8](repeating: 0, count: padding))
    draft.encode(
      topic: topic, type: type, contentType: contentType, key: key, properties: properties, payload: payload,
      into: &buffer)
    buffer.withUnsafeMutableBytes { RecordTests.stamp.stamp($0.baseAddress! + padding) }
    return Array(buffer.freeze().array.dropFirst(padding))
  }

  @Test(
    "A sender and a lease do not change the other parts, and a wrong length of the sender stays within the properties")
  func senderAndLease() {
    var draft = RecordDraft()
    draft.sender = Bytes("ann")
    draft.renew(.standard, hasMessage: true)
    var buffer = ByteBuffer()
    draft.encode(topic: "t", key: "k", payload: [7], into: &buffer)
    buffer.withUnsafeMutableBytes { memory in
      let view = RecordView(trusting: memory.baseAddress!)
      #expect(view.hasConsistentLength && Lease(in: view) == .standard)
      #expect(Array(view.sender) == Array("ann".utf8) && Array(view.payload) == [7])
      memory[view.length - 2] = 255
      #expect(view.properties.isEmpty && view.sender.count == draft.addedLength - 1)
    }
  }

  private func check(_ bytes: some Collection<UInt8>) -> EntryCheck { Array(bytes).withUnsafeBytes(RecordView.check) }

  @Test("All parts of a message can be read again")
  func roundTrip() {
    record().withUnsafeBytes { bytes in
      let view = RecordView(trusting: bytes.baseAddress!)
      #expect(view.length == bytes.count)
      #expect(view.kind == .record)
      #expect(view.flags == [.retain, .text])
      #expect(view.offset == Offset(1042))
      #expect(view.previous == Offset(1040))
      #expect(view.time == WallTime(milliseconds: 1_754_000_000_123))
      #expect(view.term == 3)
      #expect(view.timeToLiveMilliseconds == 30_000)
      #expect(view.publisher == 77)
      #expect(view.topic.elementsEqual("orders/42".utf8))
      #expect(view.type.elementsEqual("created".utf8))
      #expect(view.contentType.elementsEqual("text/plain".utf8))
      #expect(view.key.elementsEqual("k-1".utf8))
      #expect(view.properties.elementsEqual([1, 2, 3]))
      #expect(view.payload.elementsEqual("two coffees".utf8))
      #expect(view.encoded.count == bytes.count)
    }
  }

  @Test("The layout is the one on existing disks: a known message has known bytes")
  func golden() {
    let bytes = record()
    #expect(bytes.count == 64 + 9 + 7 + 10 + 3 + 3 + 11)
    #expect(Array(bytes[0..<4]) == [107, 0, 0, 0])
    #expect(Array(bytes[8..<16]) == [1, 5, 9, 0, 7, 0, 10, 0])
    #expect(Array(bytes[16..<32]) == [0x12, 0x04, 0, 0, 0, 0, 0, 0, 0x10, 0x04, 0, 0, 0, 0, 0, 0])
    #expect(Array(bytes[48..<64]) == [0x30, 0x75, 0, 0, 3, 0, 3, 0, 11, 0, 0, 0, 77, 0, 0, 0])
    #expect(String(decoding: bytes[64...], as: UTF8.self) == "orders/42createdtext/plaink-1\u{1}\u{2}\u{3}two coffees")
  }

  @Test("A record can begin at any address", arguments: 0..<9)
  func unaligned(padding: Int) {
    #expect(record(padding: padding) == record())
  }

  @Test("A complete record is valid, alone and with others after it")
  func valid() {
    let bytes = record()
    #expect(check(bytes) == .valid(length: bytes.count))
    #expect(check(bytes + bytes) == .valid(length: bytes.count))
    #expect(
      check(record(topic: "a", type: "", contentType: "", key: "", properties: [], payload: [])) == .valid(length: 65))
  }

  @Test("A truncated record is incomplete")
  func cut() {
    let bytes = record()
    for length in 0..<bytes.count { #expect(check(bytes[..<length]) == .incomplete, "cut at \(length)") }
  }

  @Test("A record with any flipped bit is damaged, or incomplete if the bit made it longer")
  func flipped() {
    let bytes = record()
    for index in bytes.indices {
      for bit in 0..<8 {
        var harmed = bytes
        harmed[index] ^= 1 << UInt8(bit)
        let alone = check(harmed)
        #expect(alone == .damaged || (index < 4 && alone == .incomplete), "bit \(bit) of byte \(index): \(alone)")
        // With more bytes after it, a wrong length must not become valid.
        let followed = check(harmed + bytes + bytes)
        #expect(
          followed == .damaged || (index < 4 && followed == .incomplete),
          "bit \(bit) of byte \(index), followed: \(followed)")
      }
    }
  }

  @Test("Zeroes, which a file system can leave after a crash, are damaged")
  func zeros() {
    #expect(check([UInt8](repeating: 0, count: 4096)) == .damaged)
    #expect(check([UInt8](repeating: 0xff, count: 4096)) == .damaged)
  }

  @Test(
    "A record is damaged if its parts do not add up to its length, even with a correct checksum",
    arguments: [10, 12, 14, 52, 54, 56])
  func innerLengths(field: Int) {
    var bytes = record()
    bytes[field] += 1
    bytes.withUnsafeMutableBytes { RecordTests.stamp.stamp($0.baseAddress!) }
    #expect(check(bytes) == .damaged)
  }

  @Test("An unknown kind of entry is damaged, and so is a record that is too short for its header")
  func kinds() {
    var unknown = record()
    unknown[8] = 9
    unknown.withUnsafeMutableBytes { RecordTests.stamp.stamp($0.baseAddress!) }
    #expect(check(unknown) == .damaged)
    var short = [UInt8](repeating: 0, count: 48)
    short[0] = 48
    short[8] = EntryKind.record.rawValue
    short.withUnsafeMutableBytes { RecordTests.stamp.stamp($0.baseAddress!) }
    #expect(check(short) == .damaged)
  }

  @Test("Entries that are not messages contain their body", arguments: [EntryKind.noOp, .command])
  func plainEntries(kind: EntryKind) {
    let body: [UInt8] = kind == .noOp ? [] : [9, 8, 7]
    var buffer = ByteBuffer()
    buffer.append(UInt8(0))
    body.withUnsafeBytes { ControlEntry.append(kind, body: $0, stamp: RecordTests.stamp, into: &buffer) }
    let bytes = Array(buffer.freeze().array.dropFirst())
    #expect(check(bytes) == .valid(length: 48 + body.count))
    bytes.withUnsafeBytes { bytes in
      let view = RecordView(trusting: bytes.baseAddress!)
      #expect(view.kind == kind)
      #expect(view.offset == Offset(1042))
      #expect(view.body.elementsEqual(body))
    }
  }

  @Test("A sequence returns all entries, and none for empty bytes")
  func sequence() {
    let joined = record(payload: [1]) + record(payload: []) + record(payload: [1, 2, 3])
    let lengths = joined.withUnsafeBytes { RecordSequence(trusting: $0).map(\.payload.count) }
    #expect(lengths == [1, 0, 3])
    #expect(RecordSequence(trusting: UnsafeRawBufferPointer(start: nil, count: 0)).map(\.length).isEmpty)
  }

  @Test("A message expires exactly when its time to live has passed, and never without one")
  func expiry() {
    record().withUnsafeBytes { bytes in
      let view = RecordView(trusting: bytes.baseAddress!)
      let created = view.time.milliseconds
      #expect(!view.isExpired(at: WallTime(milliseconds: created + 29_999)))
      #expect(view.isExpired(at: WallTime(milliseconds: created + 30_000)))
      // A clock that was set back makes nothing expire.
      #expect(!view.isExpired(at: WallTime(milliseconds: created - 1_000_000)))
    }
    var buffer = ByteBuffer()
    RecordDraft().encode(topic: "a", payload: [], into: &buffer)
    let never = buffer.withUnsafeBytes {
      RecordView(trusting: $0.baseAddress!).isExpired(at: WallTime(milliseconds: .max))
    }
    #expect(!never)
  }

  @Test("The checksum of each length is the same as when it is computed byte by byte")
  func longChecksums() {
    var random = SeededGenerator(seed: 1)
    (0..<2000).map { _ in UInt8(random.below(256)) }.withUnsafeBytes { bytes in
      var expected: UInt32 = 0
      for index in bytes.indices {
        expected = CRC32C.of(UnsafeRawBufferPointer(rebasing: bytes[index...index]), continuing: expected)
        #expect(CRC32C.of(UnsafeRawBufferPointer(rebasing: bytes[...index])) == expected)
      }
    }
  }

  @Test(
    "The checksum is CRC-32C",
    arguments: [("", 0), ("123456789", 0xe306_9283), ("a", 0xc1d0_4330)] as [(String, UInt32)])
  func checksum(text: String, expected: UInt32) {
    #expect(Array(text.utf8).withUnsafeBytes { CRC32C.of($0) } == expected)
  }

  @Test("A checksum can be computed in parts, at any alignment")
  func checksumInPieces() {
    let bytes = (0..<200).map { UInt8(truncatingIfNeeded: $0 * 7) }
    bytes.withUnsafeBytes { all in
      let whole = CRC32C.of(all)
      for cut in 0...all.count {
        let first = CRC32C.of(UnsafeRawBufferPointer(rebasing: all[..<cut]))
        #expect(CRC32C.of(UnsafeRawBufferPointer(rebasing: all[cut...]), continuing: first) == whole)
      }
    }
  }
}
