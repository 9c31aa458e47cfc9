import Core
import ShardAPI
import Testing

@testable import Links
@testable import Node

@Suite struct RemoteEdgesTests {
  @Test("An edge that names ever more event loops gets no more feeds than the largest node")
  func manyLoops() {
    var edges = RemoteEdges()
    let connection = ConnectionID(key: SlotKey(index: 0, generation: 1))
    let numbers = (0..<1000).compactMap { edges.number(of: EdgeReactorID($0), on: connection) }
    #expect(numbers.count == 256 && edges.count == 256)
  }
}
