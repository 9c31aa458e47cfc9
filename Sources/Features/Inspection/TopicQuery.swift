public import Core
public import FeatureKit
internal import ShardAPI

/// Selects topics, or the branches at one level of their tree.
public struct TopicQuery: Coded {
  public enum Order: UInt8, Sendable, CaseIterable {
    case name
    /// These orders are descending. Among equal topics, the most recently updated comes first.
    case rate, messages, bytes
  }

  /// The longest `start`.
  public static let maximumStartLength = Topic.maximumLength + 1
  public static let blanks = [
    TopicQuery(filters: [], search: Bytes(), prefix: nil, order: .name, start: Bytes(), limit: 0)
  ]

  let filters: [Filter]
  let search: Bytes
  /// If set, the rows are the branches of the topic tree: topics with this prefix are summed by their next level.
  /// `order` must then be `name`.
  let prefix: Bytes?
  let order: Order
  /// Rows with earlier names count only in the total.
  let start: Bytes
  let limit: Int
  /// Rows that sort after this one also count only in the total, because they can no longer be on the page.
  var bound: TopicRow?

  public init(filters: [Filter], search: Bytes, prefix: Bytes?, order: Order, start: Bytes, limit: Int) {
    self.filters = filters
    self.search = search
    self.prefix = prefix
    self.order = order
    self.start = start
    self.limit = limit
  }

  public func coded(by c: Coder) -> Self {
    var query = Self(
      filters: c.list(filters, atMost: InspectionLimits.filters), search: c.bytes(search, atMost: Topic.maximumLength),
      prefix: c.optional(prefix, blank: Bytes()) { c.bytes($0, atMost: Topic.maximumLength) }, order: c.choice(order),
      start: c.bytes(start, atMost: Self.maximumStartLength), limit: c.number(limit, atMost: OwnedPage.maximumItems))
    query.bound = c.optional(bound)
    return query
  }

  private var hasWildcards: Bool { filters.contains(where: \.hasWildcard) }

  func countSteps(in shard: any ShardContents) -> Int {
    guard hasWildcards else { return 1 }
    return (shard.topicCount * ((filters.count + 3) / 4) + InspectionLimits.topicsPerStep - 1)
      / InspectionLimits.topicsPerStep
  }

  /// Examines the topics of one step.
  func run(step: Int, of steps: Int, in shard: any ShardContents) -> TopicPage {
    var page = TopicPage()
    guard hasWildcards else {
      for index in filters.compactMap({ shard.index(ofTopic: $0.bytes) }) {
        shard.visitTopics(at: index..<index + 1) { offer($0, $1, to: &page) }
      }
      return page
    }
    let block = InspectionLimits.topicsPerBlock
    let count = shard.topicCount
    for first in stride(from: step * block, to: count, by: max(1, steps) * block) {
      shard.visitTopics(at: first..<min(first + block, count)) { offer($0, $1, to: &page) }
    }
    return page
  }

  /// Adds the topic to the page if it belongs there. Nothing is allocated for other topics.
  private func offer(_ topic: UnsafeRawBufferPointer, _ summary: TopicSummary, to page: inout TopicPage) {
    guard let name = rowName(of: topic), filters.contains(where: { $0.matches(topic) }), search.occurs(in: topic) else {
      return
    }
    page.total.add(summary)
    guard !start.withUnsafeBytes({ name.lexicographicallyPrecedes($0) }) else { return }
    if let last = page.bound(of: self) ?? bound, precedes(last, name, summary) { return }
    page.add(TopicRow(name: Bytes(copying: name), summary: summary, isTopic: name.count == topic.count), self)
  }

  private func rowName(of topic: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
    guard let prefix else { return topic }
    guard prefix.withUnsafeBytes({ topic.starts(with: $0) }) else { return nil }
    return topic.slice(0..<(topic.bytes.firstIndex(of: UInt8(ascii: "/"), from: prefix.count) ?? topic.count))
  }

  fileprivate func precedes(_ row: TopicRow, _ name: UnsafeRawBufferPointer, _ summary: TopicSummary) -> Bool {
    let one = rank(of: row.summary)
    let other = rank(of: summary)
    return one == other ? row.name.withUnsafeBytes { $0.lexicographicallyPrecedes(name) } : one > other
  }

  private func rank(of summary: TopicSummary) -> (UInt64, Int64) {
    switch order {
    case .name: (0, 0)
    case .rate: (summary.rate, summary.updated.milliseconds)
    case .messages: (summary.messages, summary.updated.milliseconds)
    case .bytes: (summary.bytes, summary.updated.milliseconds)
    }
  }
}

/// A topic, or a branch of the tree with all topics in it.
public struct TopicRow: Coded {
  public static let blanks = [TopicRow(name: Bytes(), summary: .blank, isTopic: false)]

  public let name: Bytes
  public var summary: TopicSummary
  /// Whether a topic has exactly this name.
  public var isTopic: Bool

  public func coded(by c: Coder) -> Self {
    Self(name: c.bytes(name, atMost: Topic.maximumLength), summary: c.value(summary), isTopic: c.flag(isTopic))
  }
}

/// The first rows of a query, from any number of steps. It has one row more than the limit if another page follows.
struct TopicPage: Coded {
  static let blanks = [TopicPage()]

  var rows: [TopicRow] = []
  /// Of all topics that match.
  var total = TopicSummary()

  func bound(of query: TopicQuery) -> TopicRow? { rows.count > query.limit ? rows.last : nil }

  mutating func add(_ row: TopicRow, _ query: TopicQuery) {
    let index = row.name.withUnsafeBytes { name in rows.lowerBound { query.precedes($0, name, row.summary) } }
    if index < rows.count, rows[index].name == row.name {
      rows[index].summary.add(row.summary)
      if row.isTopic { rows[index].isTopic = true }
    } else {
      rows.insert(row, at: index)
      if rows.count > query.limit + 1 { rows.removeLast() }
    }
  }

  mutating func merge(_ other: TopicPage, _ query: TopicQuery) {
    total.add(other.total)
    for row in other.rows { add(row, query) }
  }

  func coded(by c: Coder) -> Self {
    Self(rows: c.list(rows, atMost: OwnedPage.maximumItems + 1), total: c.value(total))
  }
}
