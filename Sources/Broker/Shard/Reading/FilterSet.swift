public import Core

/// The filters of one read, and the work that they have caused.
public struct FilterSet {
  /// With more filters than this, a trie replaces the comparison with each filter.
  private static let linearLimit = 4
  private static let stepsPerInsertion = 8

  public let filters: [Filter]
  /// Whether no filter has wildcards.
  public let isExact: Bool
  let isEverything: Bool
  /// The work of matching so far. A step is about the work of comparing one level of a topic.
  public private(set) var steps = 0
  /// The part of `steps` that was needed once, before the first match.
  public private(set) var setupSteps = 0
  private var trie: FilterTrie?
  private var scratch: [UInt32] = []

  public init(_ filters: [Filter]) {
    self.init(filters: filters, isExact: !filters.contains(where: \.hasWildcard), isEverything: false)
  }

  /// It matches every topic, also those that `#` does not.
  public static var everything: FilterSet { FilterSet(filters: [], isExact: false, isEverything: true) }

  private init(filters: [Filter], isExact: Bool, isEverything: Bool) {
    self.filters = filters
    self.isExact = isExact
    self.isEverything = isEverything
  }

  public mutating func matches(_ topic: UnsafeRawBufferPointer) -> Bool {
    if isEverything { return true }
    guard filters.count > FilterSet.linearLimit else {
      steps += filters.count * (1 + topic.count / 32)
      return filters.contains { $0.matches(topic) }
    }
    if trie == nil { makeTrie() }
    return trie!.matches(topic, scratch: &scratch, steps: &steps)
  }

  /// Many reads are answered by looking up their filters, and never need it.
  private mutating func makeTrie() {
    var made = FilterTrie()
    for filter in filters {
      made.insert(filter, 0)
      setupSteps += Self.stepsPerInsertion * (filter.hasWildcard ? 1 + filter.bytes.count / 8 : 1)
    }
    steps += setupSteps
    trie = made
  }
}
