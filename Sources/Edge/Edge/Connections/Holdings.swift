internal import Core
internal import EdgeKit

/// Tracks how much of one resource the connections of each network hold, to choose the connection to close when the
/// resource runs out: the oldest or newest connection (see `Order`) of the network that holds most.
///
/// A flood of connections updates this structure for every socket, so no operation scans all networks or connections.
struct Holdings {
  enum Order { case oldestFirst, newestFirst }

  private struct Entry {
    let network: RemoteAddress
    let amount: Int
    /// The connection's place in line. The lowest is closed first.
    let turn: Int
    var previous: UInt32?
    var next: UInt32?
  }

  /// A network, and the ends of the list of its entries.
  private struct Holder {
    let network: RemoteAddress
    var amount = 0
    var first: UInt32
    var last: UInt32
    var turnOfFirst: Int

    func precedes(_ other: Holder) -> Bool { (amount, other.turnOfFirst) > (other.amount, turnOfFirst) }
  }

  private let order: Order
  /// By the slot of the connection.
  private var entries: [UInt32: Entry] = [:]
  /// A binary heap, and the index of each network in it.
  private var holders: [Holder] = []
  private var indices: [RemoteAddress: Int] = [:]
  private var lastTurn = 0

  init(_ order: Order) { self.order = order }

  /// The number of connections.
  var count: Int { entries.count }
  var largest: (network: RemoteAddress, amount: Int, slot: UInt32)? {
    holders.first.map { ($0.network, $0.amount, $0.first) }
  }

  func amount(of network: RemoteAddress) -> Int { indices[network].map { holders[$0].amount } ?? 0 }

  /// Replaces what the connection in the slot holds. It then counts as the newest of its network.
  mutating func set(_ amount: Int, in slot: UInt32, of network: RemoteAddress) {
    remove(slot)
    guard amount > 0 else { return }
    lastTurn += order == .oldestFirst ? 1 : -1
    var entry = Entry(network: network, amount: amount, turn: lastTurn)
    let index = indices[network] ?? holders.count
    if index == holders.count {
      holders.append(Holder(network: network, first: slot, last: slot, turnOfFirst: lastTurn))
      indices[network] = index
    } else if order == .oldestFirst {
      entry.previous = exchange(&holders[index].last, with: slot)
    } else {
      entry.next = exchange(&holders[index].first, with: slot)
      holders[index].turnOfFirst = lastTurn
    }
    if let previous = entry.previous { entries[previous]?.next = slot }
    if let next = entry.next { entries[next]?.previous = slot }
    entries[slot] = entry
    holders[index].amount += amount
    restoreHeap(at: index)
  }

  private mutating func remove(_ slot: UInt32) {
    guard !entries.isEmpty, let entry = entries.removeValue(forKey: slot), let index = indices[entry.network] else {
      return
    }
    holders[index].amount -= entry.amount
    switch (entry.previous, entry.next) {
    case (nil, nil):
      swapHolders(index, holders.count - 1)
      indices[holders.removeLast().network] = nil
    case (nil, let next?):
      holders[index].first = next
      holders[index].turnOfFirst = entries[next]?.turn ?? 0
    case (let previous?, nil): holders[index].last = previous
    case (_?, _?): break
    }
    if let previous = entry.previous { entries[previous]?.next = entry.next }
    if let next = entry.next { entries[next]?.previous = entry.previous }
    if index < holders.count { restoreHeap(at: index) }
  }

  private mutating func restoreHeap(at changed: Int) {
    var index = changed
    while index > 0, holders[index].precedes(holders[(index - 1) / 2]) {
      swapHolders(index, (index - 1) / 2)
      index = (index - 1) / 2
    }
    while 2 * index + 1 < holders.count {
      var child = 2 * index + 1
      if child + 1 < holders.count, holders[child + 1].precedes(holders[child]) { child += 1 }
      guard holders[child].precedes(holders[index]) else { return }
      swapHolders(index, child)
      index = child
    }
  }

  private mutating func swapHolders(_ a: Int, _ b: Int) {
    guard a != b else { return }
    holders.swapAt(a, b)
    indices[holders[a].network] = a
    indices[holders[b].network] = b
  }
}
