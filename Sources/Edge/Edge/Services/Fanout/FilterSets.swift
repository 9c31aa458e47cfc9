internal import Core
internal import EdgeKit

/// Tells in constant time whether another audience has the same filters as a client's own one. It knows only the audiences
/// whose filters are too many to be shared cheaply, and few enough to be shared at all.
struct FilterSets {
  /// The sum of the hashes of distinct filters, so that adding or removing one costs one hash. If two sets collide, a
  /// client only gets a shared audience for itself.
  struct Fingerprint: Hashable {
    private var sum = 0
    fileprivate private(set) var count = 0

    init(of filters: [Filter] = []) { for filter in filters { add(filter) } }

    mutating func add(_ filter: Filter, times: Int = 1) {
      sum &+= times &* filter.hashValue
      count += times
    }
  }

  private let limits: FanoutLimits
  private var audiences: [Fingerprint: Int] = [:]

  init(_ limits: FanoutLimits) { self.limits = limits }

  subscript(fingerprint: Fingerprint) -> Int { audiences[fingerprint] ?? 0 }

  private func isListed(filterCount: Int) -> Bool {
    filterCount > limits.cheaplySharedFilters && filterCount <= limits.sharedFilters
  }

  mutating func count(_ fingerprint: Fingerprint, times: Int) {
    guard isListed(filterCount: fingerprint.count) else { return }
    let count = self[fingerprint] + times
    audiences[fingerprint] = count > 0 ? count : nil
  }

  mutating func count(shared audience: Audience, times: Int) {
    if isListed(filterCount: audience.filters.count) { count(Fingerprint(of: audience.filters), times: times) }
  }
}
