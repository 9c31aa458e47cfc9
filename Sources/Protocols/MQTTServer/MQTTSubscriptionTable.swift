internal import Core
internal import MQTT

/// A client's subscriptions by filter: a short list, or a trie once there are more than 8. Only `all` takes time
/// proportional to their number.
enum MQTTSubscriptionTable {
  typealias Subscription = MQTTSession.Subscription

  /// Up to this number, the subscriptions are compared one by one.
  private static let longestList = 8

  case few(CompactList<Subscription>)
  case many(Index)

  struct Totals {
    var count = 0
    var filterBytes = 0
    var sysFilters = 0
    /// The subscriptions that cannot use a shared stream.
    var individual = 0

    fileprivate mutating func add(_ subscription: Subscription, times: Int) {
      count += times
      filterBytes += times * subscription.filter.bytes.count
      // `$SYS` messages are always sent individually.
      if subscription.filter.isSysFilter { sysFilters += times } else if !subscription.isPlain { individual += times }
    }
  }

  final class Index {
    fileprivate var all: [Subscription] = []
    /// The position in `all` for each filter.
    fileprivate var trie = FilterTrie()
    fileprivate var matched: [UInt32] = []
    fileprivate var totals = Totals()

    fileprivate func append(_ subscription: Subscription) {
      trie.insert(subscription.filter, UInt32(all.count))
      all.append(subscription)
      totals.add(subscription, times: 1)
    }

    /// The last subscription moves to its position.
    fileprivate func remove(at position: Int) {
      let removed = all[position]
      let last = all.removeLast()
      trie.remove(removed.filter, UInt32(position))
      totals.add(removed, times: -1)
      guard position < all.count else { return }
      trie.remove(last.filter, UInt32(all.count))
      trie.insert(last.filter, UInt32(position))
      all[position] = last
    }
  }

  init() { self = .few(CompactList()) }

  var all: [Subscription] {
    switch self {
    case .few(let list): Array(list)
    case .many(let index): index.all
    }
  }

  var totals: Totals {
    switch self {
    case .few(let list): list.reduce(into: Totals()) { $0.add($1, times: 1) }
    case .many(let index): index.totals
    }
  }

  subscript(filter: Filter) -> Subscription? {
    get {
      switch self {
      case .few(let list): list.first { $0.filter == filter }
      case .many(let index): index.trie.values(of: filter).first.map { index.all[Int($0)] }
      }
    }
    set {
      switch self {
      case .few(let list):
        var all = Array(list)
        let position = all.firstIndex { $0.filter == filter } ?? all.count
        all.replaceSubrange(position..<min(position + 1, all.count), with: newValue.map { [$0] } ?? [])
        guard all.count > Self.longestList else { return self = .few(CompactList(all)) }
        let index = Index()
        all.forEach(index.append)
        self = .many(index)
      case .many(let index):
        if let position = index.trie.values(of: filter).first { index.remove(at: Int(position)) }
        if let newValue { index.append(newValue) }
        if index.all.count <= Self.longestList / 2 { self = .few(CompactList(index.all)) }
      }
    }
  }

  @inline(__always) func forEach(matching topic: UnsafeRawBufferPointer, _ body: (Subscription) -> Void) {
    switch self {
    case .few(let list):
      list.withElements { for subscription in $0 where subscription.filter.matches(topic) { body(subscription) } }
    case .many(let index):
      index.matched.clear()
      index.trie.match(topic, into: &index.matched)
      for position in index.matched { body(index.all[Int(position)]) }
    }
  }
}
