internal import Core

/// The filters of one read.
struct FilterSet {
  /// With more filters than this, a trie replaces the comparison with each filter.
  private static let linearLimit = 4

  let filters: [Filter]
  /// Whether no filter has wildcards.
  let isExact: Bool
  private var trie: FilterTrie?
  private var found: [UInt32] = []

  init(_ filters: [Filter]) {
    self.filters = filters
    isExact = !filters.contains(where: \.hasWildcard)
    guard filters.count > FilterSet.linearLimit else { return }
    var trie = FilterTrie()
    for filter in filters { trie.insert(filter, 0) }
    self.trie = trie
  }

  mutating func matches(_ topic: UnsafeRawBufferPointer) -> Bool {
    guard trie != nil else { return filters.contains { $0.matches(topic) } }
    found.clear()
    trie!.match(topic, into: &found)
    return !found.isEmpty
  }
}
