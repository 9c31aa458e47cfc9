package import ShardAPI
internal import Synchronization

/// For each event loop of a node, how much of each resource its heaviest IP address uses; see `AddressShares`.
package final class LargestHoldings: Sendable {
  private let amounts = Mutex([EdgeLoopID: [Int]]())

  package func set(_ new: [Int], of loop: EdgeLoopID) { amounts.withLock { $0[loop] = new } }

  package func amount(of resource: Int, except loop: EdgeLoopID) -> Int {
    amounts.withLock { $0.reduce(0) { $1.key == loop ? $0 : max($0, $1.value[resource]) } }
  }
}
