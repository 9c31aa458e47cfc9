internal import Core
internal import FeatureKit
internal import ShardAPI

/// What the edges have reported to the leader of one shard: the subscriptions to its channels, and to all patterns.
struct CountTable {
  private var channels = ReportedTable<Void>()
  private var shardChannels = ReportedTable<Void>()
  private var patterns = ReportedTable<(glob: Glob, filter: Filter)>()

  mutating func apply(_ report: Report<CountedSubscription>, of edge: EdgeIdentity) {
    for (row, count) in report.rows {
      switch row {
      case .pattern(let glob, let filter): patterns.set(row.key, to: (glob, filter), count: count, by: edge)
      case .channel where row.key.withUnsafeBytes({ ChannelName.isSharded($0) }):
        shardChannels.set(row.key, to: (), count: count, by: edge)
      case .channel: channels.set(row.key, to: (), count: count, by: edge)
      }
    }
  }

  mutating func handle(_ event: EdgeEvent) {
    channels.handle(event)
    shardChannels.handle(event)
    patterns.handle(event)
  }

  // MARK: Questions

  var totals: CountAnswer {
    .counts([channels.count, shardChannels.count, patterns.count].map { UInt32(clamping: $0) })
  }

  /// Adds the work that it has done to `steps`.
  func count(_ topic: UnsafeRawBufferPointer, withPatterns: Bool, steps: inout Int) -> Int {
    var count = ChannelName.isSharded(topic) ? shardChannels.total(of: topic.bytes) : channels.total(of: topic.bytes)
    guard withPatterns, patterns.count > 0 else { return count }
    _ = ChannelName.withName(of: topic) { name in
      for index in 0..<patterns.count where patterns[at: index][0].value.glob.matches(name, steps: &steps) {
        count += patterns.total(at: index)
      }
    }
    return count
  }

  /// Pages go from the last entry to the first. A removal only moves the last entry down, so a listing can repeat an
  /// entry, but misses none.
  func page(of listing: CountListing, term: UInt64, steps: inout Int) -> CountAnswer {
    let total = listing.subject == .patterns ? patterns.count : channels(in: listing).count
    var remaining = listing.term == term ? min(total, Int(clamping: listing.remaining)) : total
    let lowest = max(0, remaining - CountLimits.messageNames)
    let mostSteps = steps + CountLimits.stepsPerRequest
    var found = [CountedSubscription]()
    var bytes = 0
    while remaining > lowest, bytes < CountLimits.messageBytes, steps < mostSteps {
      remaining -= 1
      guard let subscription = entry(at: remaining, in: listing, steps: &steps) else { continue }
      found.append(subscription)
      bytes += subscription.key.count
    }
    let next = CountListing(subject: listing.subject, glob: listing.glob, term: term, remaining: UInt64(remaining))
    return .page(found, next: remaining > 0 ? next : nil)
  }

  private func channels(in listing: CountListing) -> ReportedTable<Void> {
    listing.subject == .shardChannels ? shardChannels : channels
  }

  private func entry(at index: Int, in listing: CountListing, steps: inout Int) -> CountedSubscription? {
    if listing.subject == .patterns {
      let pattern = patterns[at: index][0].value
      return .pattern(pattern.glob, within: pattern.filter)
    }
    let topic = channels(in: listing).key(at: index)
    steps += topic.count
    let matches = topic.withUnsafeBytes { topic in
      ChannelName.withName(of: topic, sharded: listing.subject == .shardChannels) {
        listing.glob?.matches($0, steps: &steps) ?? true
      }
    }
    return matches == true ? .channel(Topic(trusting: topic)) : nil
  }
}
