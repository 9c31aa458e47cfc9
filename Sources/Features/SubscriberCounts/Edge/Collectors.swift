internal import Core
internal import EdgeKit
internal import Security
internal import ShardAPI

/// Collects the counts of several topics for one client.
final class CountCollector: CountReceiver {
  private let topics: [Topic]
  private let then: (Result<[Int], Problem>) -> Void
  private var counts: [Int]
  private var failure: ShardError?
  var remaining = 0

  init(_ topics: [Topic], then: @escaping (Result<[Int], Problem>) -> Void) {
    self.topics = topics
    self.then = then
    counts = topics.map { _ in 0 }
  }

  func counted(_ number: UInt32, _ result: Result<Int, ShardError>, _ client: Client) {
    switch result {
    case .success(let count): counts[Int(number)] = count
    case .failure(let error): failure = error
    }
    remaining -= 1
    if remaining == 0 { finish(client) }
  }

  func finish(_ client: Client) {
    if let failure { return then(.failure(Problem(counting: failure))) }
    // The rules may have changed meanwhile.
    then(.success(zip(topics, counts).map { client.mayCount($0) ? $1 : 0 }))
  }
}

/// Collects a listing for one client: shard after shard, and page after page, so that no turn of an event loop has much
/// to do.
final class NameCollector {
  let client: Client
  let owner: Owner
  /// What must be asked next.
  private(set) var next: (shard: Int, page: CountListing)
  private let listing: CountListing
  private let then: (Result<[Bytes], Problem>) -> Void
  private var names: [Bytes] = []
  /// Pages can repeat a name.
  private var known: Set<Bytes> = []
  private var bytes = 0

  init(_ listing: CountListing, _ client: Client, then: @escaping (Result<[Bytes], Problem>) -> Void) {
    self.listing = listing
    self.client = client
    self.then = then
    owner = client.owner
    next = (0, listing)
  }

  func fail(_ error: ShardError) { if !client.isClosed { then(.failure(Problem(counting: error))) } }

  /// After a split, the same leader has its entries in another order.
  func restartShard() { next.page = listing }

  /// Returns whether it needs another page.
  func add(_ found: [CountedSubscription], next page: CountListing?) -> Bool {
    guard !client.isClosed else { return false }
    for subscription in found where client.allows(.subscribe, subscription.filter.bytes) {
      guard let name = name(of: subscription), known.insert(name).inserted else { continue }
      names.append(name)
      bytes += name.count
    }
    guard names.count <= CountLimits.listedNames, bytes <= CountLimits.listedBytes else {
      let limit = "\(CountLimits.listedNames) names and \(ByteSize.text(CountLimits.listedBytes))"
      then(
        .failure(
          Problem(.contentTooLarge, "A listing can have at most \(limit). Use a pattern that matches fewer channels.")))
      return false
    }
    next = page.map { (next.shard, $0) } ?? (next.shard + 1, listing)
    // Every shard has all patterns. A split moves channels only to a higher shard, so none is missed.
    let shardCount = listing.subject == .patterns ? 1 : client.context.shardMap.count
    if next.shard == shardCount { then(.success(names)) }
    return next.shard < shardCount
  }

  private func name(of subscription: CountedSubscription) -> Bytes? {
    guard case .channel(let topic) = subscription else { return subscription.key }
    return topic.bytes.withUnsafeBytes {
      ChannelName.withName(of: $0, sharded: listing.subject == .shardChannels) { Bytes(copying: $0) }
    }
  }
}

extension Problem {
  /// The usual explanations of these errors speak of storing messages.
  fileprivate init(counting error: ShardError) {
    self.init(
      .unavailable, "The subscribers cannot be counted now, because a shard has no leader or is too busy. Try again.",
      cause: error)
  }
}
