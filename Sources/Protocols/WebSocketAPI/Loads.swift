internal import Core
internal import EdgeKit
internal import Reading

/// The subscriptions of a WebSocket that began at a `DatabaseSnapshot`, and therefore skip the messages that the client
/// has already loaded from its database.
///
/// An event does not say which subscription it is for, so one subscription must not skip a message that another needs.
/// The filters of these subscriptions therefore must not overlap those of any other.
struct Loads {
  /// The limit for all these subscriptions together, because each new filter is compared with all of their filters.
  private static let maximumFilters = 64

  private var all: [(name: String, filters: [Filter], seen: DatabaseSnapshot)] = []

  var isEmpty: Bool { all.isEmpty }

  /// Checks every new subscription, and notes it if it has a snapshot.
  mutating func add(_ query: ReadQuery, as name: String, among others: [SubscriptionCursor]) throws(Problem) {
    var compared = all.flatMap(\.filters)
    if query.start.seen != nil {
      let isFew =
        others.allSatisfy { $0.index == nil } && others.reduce(0) { $0 + $1.filters.count } <= RequestLimits.filters
      guard isFew, compared.count + query.filters.count <= Self.maximumFilters else {
        throw Problem(
          .badRequest, "This connection has too many filters for a cursor of tidings.cursor(). Open another one.")
      }
      compared = others.flatMap(\.filters)
    }
    if let filter = query.filters.first(where: { compared.contains(where: $0.overlaps) }) {
      throw Problem(
        .badRequest,
        "'\(filter)' overlaps another subscription, and one of them has a cursor of tidings.cursor(). Open another connection."
      )
    }
    if let seen = query.start.seen { all.append((name, query.filters, seen)) }
  }

  mutating func remove(_ name: String) { all.removeAll { $0.name == name } }

  func apply(to format: EventFormat) -> EventFormat {
    guard !all.isEmpty else { return format }
    let key = all.map { "\($0.seen.text)\0\($0.filters.map(\.description).joined(separator: "\0"))" }.joined(
      separator: "\0\0")
    let selection = MessageSelection(
      key: Bytes(key), weight: all.reduce(0) { $0 + $1.seen.weight },
      endsAt: { [all] record in all.allSatisfy { $0.seen.isPassed(by: record) } },
      accepts: { [all] record in
        !all.contains { load in load.filters.contains { $0.matches(record.topic) } && load.seen.contains(record) }
      })
    return format.selecting(selection)
  }
}
