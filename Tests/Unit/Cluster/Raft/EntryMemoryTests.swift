import Core
import Testing

@testable import Raft

@Suite("Memory of entries")
struct EntryMemoryTests {
  @Test("A follower's cache does not keep the large messages of other shards that arrived together with its entries")
  func smallPart() throws {
    let node = TestNode.alone([1])
    let entries = TestNode.entries(["a"], from: Offset(2), term: 1)
    let received = Bytes(joining: [entries, Bytes([UInt8](repeating: 0, count: 40_000))])
    let append = AppendEntries(
      term: 1, previous: LogPosition(offset: Offset(1), term: 1), entries: received.slice(0..<entries.count),
      committed: Offset(1))
    _ = node.receive(.append(append), from: 2)
    let kept = try #require(node.machine.log.entryCache.entries(from: Offset(2), maximumBytes: 1000)).bytes
    #expect(kept == entries && kept.readPointer != received.readPointer)
    extendLifetime(received)
  }
}
