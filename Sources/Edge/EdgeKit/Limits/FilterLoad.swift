public import Core

/// The number, the weight and the shapes of some filters.
package struct FilterLoad {
  package var count = 0
  package var weight = 0
  /// How many filters have each shape.
  package private(set) var shapes: [FilterShape: Int] = [:]

  package init(_ filters: some Sequence<Filter> = []) { for filter in filters { add(filter) } }

  package mutating func add(_ filter: Filter, times: Int = 1) {
    count += times
    weight += times * filter.weight
    guard let shape = FilterShape(filter) else { return }
    let holders = shapes[shape, default: 0] + times
    shapes[shape] = holders > 0 ? holders : nil
  }
}

extension Filter {
  package static let leastWeight = 512

  /// About the memory that a cluster with 16 shards needs for a subscription to this filter.
  ///
  /// Every shard keeps a filter with wildcards, with a node for each level. Only one shard keeps any other filter, as a
  /// whole. With the tables of the edge, that makes up to eight copies. `leastWeight` includes most of a short one's.
  public var weight: Int {
    guard hasWildcard else { return Self.leastWeight + 2 * bytes.count + 6 * max(0, bytes.count - 64) }
    let levels = 1 + bytes.withUnsafeBytes { $0.count(where: { $0 == UInt8(ascii: "/") }) }
    return 16 * (128 + bytes.count + 128 * levels)
  }
}

extension [Filter] {
  package var weight: Int { reduce(0) { $0 + $1.weight } }
}

extension Problem {
  public static var tooManyFilters: Problem {
    Problem(
      .badRequest,
      "The filters of a connection may take \(ByteSize.text(RequestLimits.filterBytes)) of memory. Use shorter filters, fewer wildcards, or fewer levels."
    )
  }
}
