internal import Core
internal import Feeds

/// What the edges have reported to the leader of one shard: the subscriptions to its channels, and to all patterns.
struct CountTable {
  /// The reports of one event loop.
  private final class Source {
    let id: UInt64
    var edge: EdgeReactorID
    var sequence: UInt64 = 0
    var expiry = Instant.zero
    /// The sequence of the report that began its complete state. Older entries count until that is complete.
    var began: UInt64 = 0
    var isComplete = false
    var entries = ByteKeyTable<(count: UInt32, sequence: UInt64)>()

    init(_ id: UInt64, edge: EdgeReactorID) {
      self.id = id
      self.edge = edge
    }
  }

  private var sources: [Source] = []
  private var channels = ByteKeyTable<Int>()
  /// How many of them are shard channels.
  private var shardChannelCount = 0
  private var patterns = ByteKeyTable<(glob: Glob, filter: Filter, count: Int)>()

  var isEmpty: Bool { sources.isEmpty }
  /// Whether no edge is in the middle of reporting everything.
  var isComplete: Bool { sources.allSatisfy(\.isComplete) }
  var edges: [EdgeReactorID] { sources.map(\.edge) }

  // MARK: Reports

  /// Returns false if an earlier report is missing.
  mutating func apply(_ report: CountReport, from edge: EdgeReactorID, at now: Instant) -> Bool {
    if report.begins, !sources.contains(where: { $0.id == report.source }) {
      sources.append(Source(report.source, edge: edge))
    }
    guard let source = sources.first(where: { $0.id == report.source }) else { return false }
    // A router sends a request again if its answer is late.
    guard report.sequence > source.sequence else { return true }
    guard report.begins || report.sequence - 1 == source.sequence else { return false }
    source.edge = edge
    source.sequence = report.sequence
    source.expiry = now + CountLimits.silenceTimeout
    if report.begins {
      source.began = report.sequence
      source.isComplete = false
    }
    for (subscription, count) in report.entries {
      subscription.name.withUnsafeBytes { name in
        if case .pattern(let glob, let filter) = subscription { patterns.insert(name, default: (glob, filter, 0)) }
        set(name, scope: subscription.scope, to: count, of: source)
      }
    }
    if report.completes {
      source.isComplete = true
      removeEntries(of: source) { $0 < source.began }
    }
    return true
  }

  private mutating func set(_ name: UnsafeRawBufferPointer, scope: UInt32, to count: UInt32, of source: Source) {
    let own = source.entries.insert(name, scope: scope, default: (0, 0)).index
    let change = Int(count) - Int(source.entries[at: own].count)
    source.entries[at: own] = (count, source.sequence)
    if count == 0 { source.entries.remove(name, scope: scope) }
    if scope == 0 {
      let index = channels.insert(name, default: 0).index
      if ChannelName.isSharded(name) {
        shardChannelCount += (channels[at: index] + change).signum() - channels[at: index].signum()
      }
      channels[at: index] += change
      if channels[at: index] == 0 { channels.remove(name) }
    } else if let index = patterns.index(of: name) {
      patterns[at: index].count += change
      if patterns[at: index].count == 0 { patterns.remove(name) }
    }
  }

  private mutating func removeEntries(of source: Source, reportedIn isOld: (_ sequence: UInt64) -> Bool) {
    for index in (0..<source.entries.count).reversed() where isOld(source.entries[at: index].sequence) {
      let name = source.entries.withKey(at: index) { Bytes(copying: $0) }
      let scope = source.entries.scope(at: index)
      name.withUnsafeBytes { set($0, scope: scope, to: 0, of: source) }
    }
  }

  func edgeLost(_ edge: EdgeReactorID, at now: Instant) {
    for source in sources where source.edge == edge {
      source.expiry = min(source.expiry, now + CountLimits.gracePeriod)
    }
  }

  mutating func removeExpired(at now: Instant) {
    for source in sources where source.expiry <= now { removeEntries(of: source) { _ in true } }
    sources.removeAll { $0.expiry <= now }
  }

  // MARK: Questions

  var totals: CountAnswer {
    .counts([channels.count - shardChannelCount, shardChannelCount, patterns.count].map { UInt32(clamping: $0) })
  }

  /// Adds the work that it has done to `steps`.
  func count(_ topic: UnsafeRawBufferPointer, withPatterns: Bool, steps: inout Int) -> Int {
    var count = channels[topic] ?? 0
    guard withPatterns, !patterns.isEmpty else { return count }
    _ = ChannelName.withName(of: topic) { name in
      for index in 0..<patterns.count where patterns[at: index].glob.matches(name, steps: &steps) {
        count += patterns[at: index].count
      }
    }
    return count
  }

  /// Pages go from the last entry to the first. A removal only moves the last entry down, so a listing can repeat an
  /// entry, but misses none.
  func page(of listing: CountListing, term: UInt64, steps: inout Int) -> CountAnswer {
    let total = listing.subject == .patterns ? patterns.count : channels.count
    var remaining = listing.term == term ? min(total, Int(clamping: listing.remaining)) : total
    let lowest = max(0, remaining - CountLimits.messageNames)
    let mostSteps = steps + CountLimits.stepsPerRequest
    var found = [CountedSubscription]()
    var bytes = 0
    while remaining > lowest, bytes < CountLimits.messageBytes, steps < mostSteps {
      remaining -= 1
      guard let subscription = entry(at: remaining, in: listing, steps: &steps) else { continue }
      found.append(subscription)
      bytes += subscription.name.count
    }
    let next = CountListing(subject: listing.subject, glob: listing.glob, term: term, remaining: UInt64(remaining))
    return .page(found, next: remaining > 0 ? next : nil)
  }

  private func entry(at index: Int, in listing: CountListing, steps: inout Int) -> CountedSubscription? {
    if listing.subject == .patterns { return .pattern(patterns[at: index].glob, within: patterns[at: index].filter) }
    return channels.withKey(at: index) { topic in
      steps += topic.count
      let matches = ChannelName.withName(of: topic, sharded: listing.subject == .shardChannels) {
        listing.glob?.matches($0, steps: &steps) ?? true
      }
      return matches == true ? .channel(Topic(trusting: Bytes(copying: topic))) : nil
    }
  }
}
