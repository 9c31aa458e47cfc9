internal import Core
internal import ShardAPI

/// Distinct filters in the order in which they were added, each with a value. Any of them can be removed without a
/// search.
struct FilterQueue<Value> {
  private var values: [Filter: Value] = [:]
  /// It may also contain filters that were removed.
  private var order: ArraySlice<Filter> = []

  var isEmpty: Bool { values.isEmpty }

  func contains(_ filter: Filter) -> Bool { values[filter] != nil }

  mutating func append(_ filter: Filter, _ value: Value) {
    values.updateValue(value, forKey: filter)
    order.append(filter)
  }

  mutating func remove(_ filter: Filter) -> Value? {
    guard let value = values.removeValue(forKey: filter) else { return nil }
    // Frees the memory.
    if values.isEmpty { self = FilterQueue() }
    return .some(value)
  }

  mutating func removeFirst(atMost count: Int) -> [Filter] {
    var removed: [Filter] = []
    while removed.count < count, let filter = order.popFirst() { if remove(filter) != nil { removed.append(filter) } }
    return removed
  }
}
