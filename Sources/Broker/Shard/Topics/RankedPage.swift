internal import Core

/// Selects the items with the lowest ranks that fit into one page, from items in any order. An item may be added twice.
struct RankedPage {
  struct Item: Equatable {
    let rank: UInt64
    let bytes: Bytes
    let size: Int
  }

  private(set) var items: [Item] = []
  private(set) var hasMore = false
  /// Decreases when items are left out.
  private(set) var highestRank: UInt64
  private let lowestRank: UInt64
  private let capacity: Int
  private var size = 0

  init(lowestRank: UInt64, highestRank: UInt64, capacity: Int) {
    self.lowestRank = lowestRank
    self.highestRank = highestRank
    self.capacity = capacity
  }

  func wants(_ rank: UInt64) -> Bool { lowestRank <= rank && rank <= highestRank }

  mutating func add(_ item: Item) {
    items.append(item)
    size += item.size
    if size / 2 > capacity { trim() }
  }

  /// Sorts the items, and leaves out those that do not fit. The first one always remains.
  mutating func trim() {
    let all = exchange(&items, with: []).sorted { $0.rank < $1.rank }
    size = 0
    for item in all where item != items.last {
      guard items.isEmpty || item.size <= capacity - size else {
        highestRank = item.rank - 1
        hasMore = true
        return
      }
      items.append(item)
      size += item.size
    }
  }
}
