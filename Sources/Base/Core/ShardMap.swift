/// Which shard stores which topic. It is the same on all nodes, and is fixed when a cluster is created.
///
/// ```
///   topic ─▶ the first pool whose filter matches, or else the general shards ─▶ among these, a hash of the topic's key
///
///   shards:  0 … 15 general │ 16 … 19 pool chat/# │ 20 … 23 pool telemetry/#
/// ```
///
/// The key is the first level if that begins with `@`. Otherwise it is the leading levels that the shortest matching
/// prefix names, or else the whole topic; if that contains a `{tag}`, it is only the tag.
public final class ShardMap: Sendable {
  /// Shards that store only the topics of one filter, so that these have a retention of their own.
  public struct Pool: Hashable, Sendable {
    public let filter: Filter
    public let shardCount: Int

    public init(_ filter: Filter, shardCount: Int) {
      self.filter = filter
      self.shardCount = shardCount
    }
  }

  /// The most prefixes, and the most pools. Each publish compares its topic with all of them.
  public static let maximumRules = 16
  public static let maximumFilterLength = 128
  public static let maximumTextLength = (2 * maximumRules + 1) * (maximumFilterLength + 16)

  /// The first shards store all topics outside the pools, and everything that is stored by a name, such as consumers.
  public let generalCount: Int
  public let prefixes: [Filter]
  public let pools: [Pool]
  public let count: Int

  /// A map without prefixes and pools.
  public init(_ count: Int) {
    generalCount = count
    prefixes = []
    pools = []
    self.count = count
  }

  public init(generalCount: Int, prefixes: [Filter], pools: [Pool]) throws(TopicError) {
    guard max(prefixes.count, pools.count) <= Self.maximumRules else {
      throw TopicError("there can be at most \(Self.maximumRules) filters")
    }
    for filter in prefixes + pools.map(\.filter) {
      guard filter.bytes.count <= Self.maximumFilterLength else {
        throw TopicError("'\(filter)' has more than \(Self.maximumFilterLength) bytes")
      }
      guard !filter.bytes.withUnsafeBytes(Topic.isSystem) else {
        throw TopicError("'\(filter)' is reserved for the system")
      }
    }
    for prefix in prefixes where prefix.description.utf8.last == UInt8(ascii: "#") {
      throw TopicError("'\(prefix)' must name only the leading levels, without '#'")
    }
    for (index, pool) in pools.enumerated() {
      for earlier in pools[..<index] where FilterCover.covers(earlier.filter.description, pool.filter.description) {
        throw TopicError("'\(pool.filter)' would never apply, because '\(earlier.filter)' comes before it")
      }
    }
    let counts = [generalCount] + pools.map(\.shardCount)
    let allowed = 1...Cursor.maximumPositions
    guard counts.allSatisfy(allowed.contains), allowed.contains(counts.reduce(0, +)) else {
      throw TopicError("a cluster has 1 to \(Cursor.maximumPositions) shards in all")
    }
    self.generalCount = generalCount
    self.pools = pools
    count = counts.reduce(0, +)
    self.prefixes = Set(prefixes).sorted { $0.bytes.precedes($1.bytes) }
  }

  public func shard(of topic: UnsafeRawBufferPointer) -> ShardID {
    let hash = StableHash.of(sharedKey(of: topic) ?? topic)
    var first = generalCount
    for index in pools.indices {
      if pools[index].filter.matches(topic) {
        return ShardID(first + Self.choose(by: hash, among: pools[index].shardCount))
      }
      first += pools[index].shardCount
    }
    return ShardID(Self.choose(by: hash, among: generalCount))
  }

  public func shard(of topic: Bytes) -> ShardID { topic.withUnsafeBytes { shard(of: $0) } }

  /// The shard of what has a name instead of a topic, such as a consumer or a session.
  public func shard(storing name: Bytes) -> ShardID {
    ShardID(Self.choose(by: name.withUnsafeBytes { StableHash.of($0) }, among: generalCount))
  }

  /// The shards that can have messages for the filter, in ascending order.
  public func shards(of filter: Filter) -> [ShardID] { ranges(of: filter).joined().map { ShardID($0) } }

  public func shards(of filters: [Filter]) -> [ShardID] {
    filters.count == 1
      ? shards(of: filters[0]) : Set(Set(filters.flatMap(ranges)).joined()).sorted().map { ShardID($0) }
  }

  /// The filters that can match in `shard`. The shard's feed holds no others, so only these may be requested from it.
  public func filters(_ filters: [Filter], in shard: ShardID) -> [Filter] {
    filters.filter { filter in
      filter.hasWildcard
        ? ranges(of: filter).contains { $0.contains(shard.index) } : self.shard(of: filter.bytes) == shard
    }
  }

  /// The index in `pools`, or nil for a general shard.
  public func pool(of shard: ShardID) -> Int? {
    var first = count
    for index in pools.indices.reversed() {
      first -= pools[index].shardCount
      if shard.index >= first { return index }
    }
    return nil
  }

  private func ranges(of filter: Filter) -> [Range<Int>] {
    filter.bytes.withUnsafeBytes { text in
      guard let wildcard = text.firstIndex(where: { $0 == UInt8(ascii: "+") || $0 == UInt8(ascii: "#") }) else {
        let only = shard(of: text).index
        return [only..<only + 1]
      }
      // All matching topics begin with the levels before the first wildcard.
      let hash =
        wildcard == 0
        ? nil : sharedKey(of: UnsafeRawBufferPointer(rebasing: text[..<(wildcard - 1)])).map { StableHash.of($0) }
      func range(from first: Int, count: Int) -> Range<Int> {
        hash.map { first + Self.choose(by: $0, among: count) }.map { $0..<$0 + 1 } ?? first..<first + count
      }
      var found = [Range<Int>]()
      var first = generalCount
      for pool in pools {
        if pool.filter.bytes.withUnsafeBytes({ FilterCover.overlap($0, text) }) {
          found.append(range(from: first, count: pool.shardCount))
        }
        if pool.filter.bytes.withUnsafeBytes({ FilterCover.covers($0, text) }) { return found }
        first += pool.shardCount
      }
      return [range(from: 0, count: generalCount)] + found
    }
  }

  /// The key of all topics that begin with these levels, or nil if further levels can change it.
  @inline(__always) private func sharedKey(of levels: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
    if levels.first == UInt8(ascii: "@") {
      return UnsafeRawBufferPointer(rebasing: levels.prefix { $0 != UInt8(ascii: "/") })
    }
    guard !prefixes.isEmpty, !Topic.isSystem(levels),
      let length = prefixes.lazy.compactMap({ $0.bytes.withUnsafeBytes { FilterCover.length(of: $0, in: levels) } })
        .min()
    else { return Self.tag(in: levels) }
    let leading = UnsafeRawBufferPointer(rebasing: levels[..<length])
    return Self.tag(in: leading) ?? leading
  }

  @inline(__always) private static func tag(in bytes: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer? {
    guard let open = bytes.firstIndex(of: UInt8(ascii: "{")),
      let close = bytes[(open + 1)...].firstIndex(of: UInt8(ascii: "}")), close > open + 1
    else { return nil }
    return UnsafeRawBufferPointer(rebasing: bytes[open + 1..<close])
  }

  @inline(__always) private static func choose(by hash: UInt64, among count: Int) -> Int {
    Int(count & (count - 1) == 0 ? hash & UInt64(count - 1) : hash % UInt64(count))
  }
}

extension ShardMap: Hashable {
  public static func == (a: ShardMap, b: ShardMap) -> Bool {
    a.generalCount == b.generalCount && a.prefixes == b.prefixes && a.pools == b.pools
  }
  public func hash(into hasher: inout Hasher) { hasher.combine(count) }
}

/// Files and messages have the same form: one line with the number of general shards, `by=PREFIX` for each prefix, and
/// `COUNT=FILTER` for each pool. Tabs separate them, because no filter contains one.
extension ShardMap: Coded {
  public static let blanks = [ShardMap(1)]

  public var text: String {
    (["\(generalCount)"] + prefixes.map { "by=\($0)" } + pools.map { "\($0.shardCount)=\($0.filter)" }).joined(
      separator: "\t")
  }

  public convenience init(text: String) throws(TopicError) {
    let fields = text.split(separator: "\t", omittingEmptySubsequences: false)
    var prefixes = [Filter]()
    var pools = [Pool]()
    for field in fields.dropFirst() {
      let halves = field.utf8.split(separator: UInt8(ascii: "="), maxSplits: 1).map {
        String(decoding: $0, as: UTF8.self)
      }
      let filter = try Filter(halves.count == 2 ? halves[1] : "")
      if halves[0] == "by" {
        prefixes.append(filter)
      } else {
        pools.append(Pool(filter, shardCount: Int(halves[0]) ?? 0))
      }
    }
    try self.init(generalCount: Int(fields[0]) ?? 0, prefixes: prefixes, pools: pools)
    guard self.text == text else { throw TopicError("this is not a list of shards") }
  }

  public func coded(by c: Coder) -> ShardMap {
    do throws(TopicError) {
      return try ShardMap(text: c.text(text, atMost: Self.maximumTextLength))
    } catch {
      c.require(false, .invalid("\(error)"))
      return self
    }
  }
}
