import Core
import Glibc
import Redis
import Testing

@testable import Edge
@testable import EdgeKit

@Suite("The memory of idle clients")
struct IdleMemoryTests {
  @Test("A connection fits into a block of 160 bytes, of which malloc needs 8")
  func size() throws {
    let harness = try EdgeHarness()
    let clients = try (0..<50).map { _ in try harness.connect(sending: "") }
    let usableSize = unsafeBitCast(
      dlsym(nil, "malloc_usable_size"), to: (@convention(c) (UnsafeRawPointer) -> Int).self)
    // Sometimes malloc returns a larger block than necessary.
    let sizes = clients.indices.compactMap { harness.edge.connections[slot: $0] }.map {
      usableSize(Unmanaged.passUnretained($0).toOpaque())
    }
    #expect(sizes.contains { $0 <= 152 }, "\(sizes)")
  }

  @Test("A client has an output queue only while something in it is unsent", arguments: [0, 10, 100_000])
  func output(bytes: Int) throws {
    let harness = try EdgeHarness()
    let client = try harness.connect(buffer: 4096, speaking: .redis)
    let connection = try #require(harness.edge.connections[slot: 0])
    client.isStalled = true
    connection.output.own.append([UInt8](repeating: 1, count: bytes))
    if bytes > 0 { connection.scheduleWrite() }
    harness.turn()
    #expect((connection.borrowedOutput != nil) == (bytes > 4096))
    client.isStalled = false
    harness.settle()
    #expect(connection.borrowedOutput == nil && client.received.count == bytes)
  }
}
