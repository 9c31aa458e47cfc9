import Core
import EdgeKit
import Testing

@testable import DurableStreams

@Suite("The parameters of a durable stream")
struct StreamQueryTests {
  private func parse(_ text: String) -> StreamQuery {
    let bytes = Bytes(text)
    return StreamQuery(0..<bytes.count, bytes.bytes)
  }

  @Test("A long-poll can wait for up to a minute")
  func longPoll() {
    let query = parse("offset=now&live=long-poll&timeout=60&cursor=7")
    #expect(query.problem == nil)
    #expect(query.mode == .longPoll)
    #expect(query.wait == .seconds(60))
    #expect(query.cursor == 7)
  }

  @Test(
    "Invalid parameters are refused",
    arguments: ["offset=-1&offset=now", "offset=%zz", "live=sse", "offset=-1&live=yes", "timeout=0", "timeout=61"])
  func invalid(text: String) { #expect(parse(text).problem != nil) }
}
