import Core
import ShardAPI
import Testing
import Wire

@testable import Links
@testable import Node

@Suite struct AcceptedLinkTests {
  @Test(
    "An edge that names ever more event loops gets no more feeds than the largest node", arguments: [1, UInt16.max])
  func manyLoops(number: UInt16) {
    let hello = NodeHello(cluster: nil, node: NodeID(1), incarnation: 1, roles: .edge, name: "edge")
    let connection = ConnectionID(key: SlotKey(index: 0, generation: 1))
    let link = AcceptedLink(hello, connection: connection, loop: 255, number: number)
    let addresses = (0..<1000).compactMap(link.address)
    #expect(addresses.map(\.remoteLoop) == Array(0..<256))
    #expect(addresses.allSatisfy { $0.isRemote && $0.linkNumber == number && $0.loopOfLink == 255 })
  }
}
