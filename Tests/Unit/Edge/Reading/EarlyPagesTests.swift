import Core
import ShardAPI
import Testing

@testable import Reading

@Suite("Pages that are read before their subscriptions have their turn")
struct EarlyPagesTests {
  private func read(_ filters: [String], _ start: ReadStart, known: UInt64 = 0, bytes: Int = 1000) throws
    -> LogReader.Read
  {
    LogReader.Read(
      shard: ShardID(0), start: start, filters: try filters.map { try Filter($0) }, maximumBytes: bytes, isProbe: false,
      known: Offset(known))
  }

  private func page(_ offsets: [UInt64], upTo: UInt64, known: UInt64 = 0) -> ReadReply.Page {
    var records = ByteBuffer()
    let topic = Bytes("t")
    for offset in offsets {
      let position = records.count
      RecordDraft().encode(topic: topic.bytes, payload: topic.bytes, into: &records)
      let stamp = RecordStamp(offset: Offset(offset), previous: .zero, time: WallTime(milliseconds: 0), term: 1)
      records.withUnsafeMutableBytes { stamp.stamp($0.baseAddress! + position) }
    }
    var page = ReadReply.Page(pieces: [records.freeze()], upTo: Offset(upTo), committed: Offset(20))
    page.known = Offset(known)
    return page
  }

  private func received(_ replies: [(LogReader.Read, ReadReply.Page)]) -> EarlyPages {
    var pages = EarlyPages()
    for (number, (read, page)) in replies.enumerated() {
      pages.expect(read, number: UInt32(number), at: .zero)
      _ = pages.receive(page, forRead: UInt32(number))
    }
    return pages
  }

  /// The offsets of the messages, and then `upTo`.
  private func offsets(_ page: ReadReply.Page?) -> [UInt64]? {
    page.map { page in
      page.pieces.flatMap { $0.withUnsafeBytes { RecordSequence(trusting: $0).map(\.offset.value) } } + [
        page.upTo.value
      ]
    }
  }

  @Test(
    "They answer a read of their filters together: each message once, in order, and only as far as all of them reach")
  func merged() throws {
    var pages = received([
      (try read(["a"], .after(Offset(1))), page([2, 5, 7, 14], upTo: 20)),
      (try read(["b"], .after(Offset(3))), page([4, 7, 9], upTo: 10)),
    ])
    func answer(_ filters: [String], after offset: UInt64, bytes: Int = 1000) throws -> [UInt64]? {
      offsets(pages.answer(try read(filters, .after(Offset(offset)), bytes: bytes), at: .zero))
    }
    #expect(try answer(["a", "b"], after: 3) == [4, 5, 7, 9, 10])
    #expect(try answer(["a", "b"], after: 3, bytes: 1) == [4, 4])
    #expect(try answer(["a"], after: 5) == [7, 14, 20])
    #expect(try answer(["a", "b"], after: 2) == nil)
    #expect(try answer(["a", "b"], after: 10) == nil)
    #expect(try answer(["a", "c"], after: 3) == nil)
    #expect(pages.answer(try read(["a"], .after(Offset(5))), at: Instant.zero + EarlyPages.lifetime) == nil)
  }

  @Test("They hide no loss from a reader to which it is news")
  func losses() throws {
    var withGap = page([8], upTo: 20, known: 20)
    withGap.gap = ReadGap(reason: .expired, from: Offset(1), to: Offset(7))
    var pages = received([
      (try read(["a"], .earliest), page([5], upTo: 20, known: 20)), (try read(["b"], .after(Offset(1))), withGap),
    ])
    #expect(pages.answer(try read(["a"], .after(Offset(4))), at: .zero) == nil)
    #expect(offsets(pages.answer(try read(["a"], .after(Offset(4)), known: 20), at: .zero)) == [5, 20])
    #expect(pages.answer(try read(["b"], .after(Offset(2))), at: .zero) == nil)
    #expect(pages.answer(try read(["b"], .after(Offset(1))), at: .zero)?.gap == withGap.gap)
  }

  @Test("The last messages of a topic serve one subscription, because the next one needs newer ones")
  func once() throws {
    let last = try read(["a"], .last(1))
    var pages = received([(last, page([5], upTo: 20))])
    #expect(pages.answer(try read(["a"], .after(Offset(4))), at: .zero) == nil)
    #expect(offsets(pages.answer(last, at: .zero)) == [5, 20])
    #expect(pages.answer(last, at: .zero) == nil)
  }
}
