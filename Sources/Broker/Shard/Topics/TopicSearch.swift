public import Core
internal import FeatureKit

/// Finds one page of the topics that match some filters. Clients control both the filters and the number of topics, so
/// the search runs in bounded steps.
///
/// The topics may change between two steps. The search goes from the last index to the first, and a removal moves the
/// last topic to a lower index. So a topic can be visited twice, but it cannot be missed.
public struct TopicSearch {
  public enum Goal {
    /// The current values that have not expired at this time, the oldest first.
    case values(at: WallTime, maximumBytes: Int)
    /// The names, in the order of their newest offsets.
    case names(maximumBytes: Int)
    /// The newest offsets, the highest first.
    case heads(atMost: Int)
  }

  /// With more wildcard patterns than this, comparing signatures is slower than matching.
  private static let mostPatterns = 32
  private static let signaturesPerStep = 16
  private static let stepsPerItem = 8
  /// The topics that are examined between two looks at the steps.
  private static let stride = 64

  public let goal: Goal
  private(set) var page: RankedPage
  private(set) var filters: FilterSet
  /// Empty if every topic is a candidate.
  private let patterns: [TopicSignature.Pattern]
  /// The topics below this index have not been visited. With exact filters, it is an index of the filters.
  private var remaining = Int.max
  /// Like `remaining`, for the rows of the `TopicTable`.
  private var remainingRows = Int.max
  private var ownSteps = 0
  /// The only topics that can match, and `TopicHeads.moves` at that time. Without indices, all topics are visited.
  private var candidates: (indices: [Int]?, moves: UInt64)?

  /// Creates a search. `after` and `upTo` limit it to the retained or newest messages in that range of offsets.
  public init(for goal: Goal, matching filters: [Filter], after: Offset = .zero, upTo: Offset = Offset(.max)) {
    self.goal = goal
    self.filters = FilterSet(filters)
    patterns =
      self.filters.isExact || filters.count > Self.mostPatterns
      ? [] : filters.map { $0.bytes.withUnsafeBytes(TopicSignature.Pattern.init) }
    let first = after.value == .max ? .max : after.value + 1
    page =
      switch goal {
      case .values(_, let bytes), .names(let bytes):
        RankedPage(lowestRank: first, highestRank: upTo.value, capacity: bytes)
      case .heads(let count): RankedPage(lowestRank: ~upTo.value, highestRank: ~first, capacity: count)
      }
  }

  /// The work so far.
  public var steps: Int { ownSteps + filters.steps }
  /// Whether the page could not take everything.
  public var hasMore: Bool { page.hasMore }
  public var values: [Bytes] { page.items.map(\.bytes) }
  public var heads: [Offset] { page.items.map { Offset(~$0.rank) } }

  /// Whether `advance` completes a search with these filters in its first call.
  public static func needsOneStep(_ filters: [Filter]) -> Bool {
    filters.count <= stride && !filters.contains(where: \.hasWildcard)
  }

  /// Continues for about this many steps. Returns whether the search is complete.
  public mutating func advance(in topics: TopicHeads, by allowed: Int = .max) -> Bool {
    if filters.isExact {
      remaining = visit(below: min(remaining, filters.filters.count), by: allowed) { $0.lookUp($1, in: topics) }
    } else if let indices = candidates(in: topics) {
      let end = indices.lowerBound { [remaining] in $0 < remaining }
      let left = visit(below: end, by: allowed) { $0.visit(indices[$1], in: topics) }
      remaining = left == 0 ? 0 : indices[left]
    } else {
      remaining = visit(below: min(remaining, topics.count), by: allowed) { $0.visit($1, in: topics) }
    }
    if remaining == 0 { page.trim() }
    return remaining == 0
  }

  private mutating func candidates(in topics: TopicHeads) -> [Int]? {
    if let candidates, candidates.indices == nil || candidates.moves == topics.moves { return candidates.indices }
    let indices = topics.candidates(for: filters.filters)
    candidates = (indices, topics.moves)
    return indices
  }

  /// Continues with the topics that have no messages, and that only a feature keeps.
  mutating func advance(inKept table: some TopicTable, besides topics: TopicHeads, by allowed: Int) -> Bool {
    remainingRows = visit(below: min(remainingRows, table.rowCount), by: allowed) { search, part in
      search.ownSteps += part.count
      table.forEachKept(in: part) { name, offset in
        if search.page.wants(offset.value), topics.newest(name) == .zero, search.filters.matches(name) {
          search.add(name: name, offset.value)
        }
      }
    }
    if remainingRows == 0 { page.trim() }
    return remainingRows == 0
  }

  /// Passes the indices below `end` part by part, until the steps are used up. Returns the number of those that remain.
  private mutating func visit(below end: Int, by allowed: Int, _ body: (inout TopicSearch, Range<Int>) -> Void) -> Int {
    let before = steps
    var end = end
    repeat {
      let part = max(0, end - Self.stride)..<end
      body(&self, part)
      end = part.lowerBound
    } while end > 0 && steps - before < allowed
    return end
  }

  private mutating func lookUp(_ indices: Range<Int>, in topics: TopicHeads) {
    ownSteps += indices.count
    for filter in filters.filters[indices] {
      if let index = filter.bytes.withUnsafeBytes(topics.index(of:)), let rank = wantedRank(at: index, in: topics) {
        add(index, rank, in: topics)
      }
    }
  }

  private mutating func visit(_ indices: some Collection<Int>, in topics: TopicHeads) {
    ownSteps += indices.count * patterns.count / Self.signaturesPerStep
    for index in indices {
      let signature = topics.signatures[index]
      guard patterns.isEmpty || patterns.contains(where: { $0.mayMatch(signature) }) else { continue }
      ownSteps += 1
      // Once a page is full, the offset alone rules out most topics, which is cheaper than matching.
      guard let rank = wantedRank(at: index, in: topics), topics.withTopic(at: index, { filters.matches($0) }) else {
        continue
      }
      add(index, rank, in: topics)
    }
  }

  private func wantedRank(at index: Int, in topics: TopicHeads) -> UInt64? {
    let rank: UInt64
    switch goal {
    case .values(let now, _):
      guard let value = topics.retainedValue(at: index) else { return nil }
      guard
        let offset = withExtendedLifetime(
          value, { value.recordView.isExpired(at: now) ? nil : value.recordView.offset })
      else { return nil }
      rank = offset.value
    case .names: rank = topics.head(at: index).newest.value
    case .heads: rank = ~topics.head(at: index).newest.value
    }
    return page.wants(rank) ? rank : nil
  }

  private mutating func add(_ index: Int, _ rank: UInt64, in topics: TopicHeads) {
    ownSteps += Self.stepsPerItem
    switch goal {
    case .values:
      if let value = topics.retainedValue(at: index) {
        page.add(RankedPage.Item(rank: rank, bytes: value, size: value.count))
      }
    case .names: topics.withTopic(at: index) { add(name: $0, rank) }
    case .heads: page.add(RankedPage.Item(rank: rank, bytes: Bytes(), size: 1))
    }
  }

  private mutating func add(name: UnsafeRawBufferPointer, _ rank: UInt64) {
    page.add(RankedPage.Item(rank: rank, bytes: Bytes(copying: name), size: RecordLayout.headerSize + name.count))
  }
}
