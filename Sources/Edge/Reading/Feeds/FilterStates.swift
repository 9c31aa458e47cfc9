internal import Core

/// The filters of a feed, each with its state.
///
/// An event loop can have hundreds of thousands, and both an election and a split interrupt all of them. So a state learns
/// of an interruption only when it is used, and the halves of a split share the pages of the table until they change them.
struct FilterStates {
  private var table = PagedTable<FeedClient.FilterState>()
  private var interruptions: UInt32 = 0

  var count: Int { table.count }

  subscript(at index: Int) -> FeedClient.FilterState {
    get { table[at: index].after(interruptions) }
    set { table[at: index] = newValue }
  }

  func index(of filter: Filter) -> Int? { filter.bytes.withUnsafeBytes { table.index(of: $0) } }

  func filter(at index: Int) -> Filter { try! Filter(table.key(at: index)) }

  /// Returns the index of the filter, which it adds if necessary.
  mutating func insert(_ filter: Filter) -> Int {
    filter.bytes.withUnsafeBytes { table.insert($0, default: FeedClient.FilterState()).index }
  }

  /// The last filter gets the index of the removed one.
  mutating func remove(_ filter: Filter) -> FeedClient.FilterState? {
    filter.bytes.withUnsafeBytes { table.remove($0) }?.after(interruptions)
  }

  mutating func interruptAll() { interruptions &+= 1 }
}
