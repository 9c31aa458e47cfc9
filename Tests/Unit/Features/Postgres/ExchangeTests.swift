import Core
import EdgeKit
import JSON
import Testing

@testable import Postgres

@Suite("What a node and the database say to each other")
struct ExchangeTests {
  private static let reply = """
    {"source": 7, "round": 3, "cursor": null, "more": true, "lag": 12,
     "rows": [["7-900-1-5", "chat/1", "joined", "{\\"a\\": 1}", true, [["trace", "x"]]], ["7-901-2-6", "chat/2", null, null, false, null]]}
    """

  @Test func rowsArriveInTheirOrderWithAllTheirParts() throws {
    guard case .rows(let reply) = try Exchange.response(Bytes(Self.reply)) else {
      Issue.record("the response has no rows")
      return
    }
    #expect(reply.rows.map(\.topic.text) == ["chat/1", "chat/2"])
    #expect(reply.rows.map(\.type.text) == ["joined", ""])
    #expect(reply.rows.map(\.data.text) == [#"{"a": 1}"#, ""])
    #expect(reply.rows.map(\.isRetained) == [true, false])
    #expect(reply.rows[0].properties.map { "\($0.name.text)=\($0.value.text)" } == ["trace=x"])
    #expect(reply.position.cursor == nil && reply.hasMore && reply.counts == nil)
  }

  @Test func aNodeThatCameSecondGetsNoRows() throws {
    let isOvertaken = if case .overtaken = try Exchange.response(Bytes("null")) { true } else { false }
    #expect(isOvertaken)
  }

  @Test(arguments: [
    ("\"source\": 7", "\"source\": -7"), ("\"round\": 3", "\"round\": 1e99"), ("\"7-900-1-5\", ", ""),
    ("\"chat/2\"", "2"), ("]]}", "]]"),
  ])
  func anUnexpectedReplyIsAnError(old: String, new: String) {
    #expect(throws: Problem.self) { try Exchange.response(Bytes(Self.reply.replacing(old, with: new))) }
  }
}

@Suite("Which messages a page skips, because the data that it has loaded contains them")
struct LoadedDataTests {
  /// Database 7, after row 50. Transactions before 100 had ended, apart from 97 and 99.
  private static let cursor = "v1~0123456789ab~0.5~db-7-50-100-3-1"

  private func skips(_ stamp: String) throws -> Bool {
    try #require(try Cursor(parsing: Self.cursor).seen).contains(#require(DatabaseSnapshot.Stamp(Bytes(stamp))))
  }

  @Test(arguments: ["7-98-50-1", "7-1-1-1"])
  func thoseOfTransactionsThatHadEnded(stamp: String) throws { #expect(try skips(stamp)) }

  @Test(arguments: ["7-97-40-1", "7-99-41-1", "7-100-42-1", "7-18446744073709551615-1-1"])
  func notThoseOfOpenOrLaterTransactions(stamp: String) throws { #expect(try !skips(stamp)) }

  @Test func notThoseOfAnotherDatabase() throws { #expect(try !skips("8-98-50-1")) }
  @Test func notThoseOfATransactionWhoseNumberIsUsedAgainAfterACrash() throws { #expect(try !skips("7-98-51-1")) }
  @Test func notThoseThatAreMeantForEverybody() throws { #expect(try !skips("7-0-1-1")) }

  @Test(arguments: ["db-", "db-7-50", "db-7-50-x", "db-7-50-100-", "db-7-50-18446744073709551616"])
  func aDamagedSnapshotIsRefused(part: String) {
    #expect(throws: CursorError.self) { try Cursor(parsing: "v1~0123456789ab~0.5~" + part) }
  }
}
