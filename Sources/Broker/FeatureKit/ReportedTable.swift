public import Core
public import ShardAPI

/// What the edges have reported to a leader with their `Reporter`s. It is only in the leader's memory.
public struct ReportedTable<Value> {
  /// What one edge has said about one key.
  public struct Entry {
    public let edge: EdgeIdentity
    public let value: Value
    public let count: UInt32
    fileprivate let round: UInt32
  }

  private struct Source {
    /// Counts its attachments.
    var round: UInt32 = 0
    /// How many entries it has from this round, and from earlier ones.
    var current = 0
    var outdated = 0
  }

  private var rows = ByteKeyTable<[Entry]>()
  /// For lookups only.
  private var sources: [EdgeIdentity: Source] = [:]

  public init() {}

  /// The number of keys. A removal moves the last one to its index.
  public var count: Int { rows.count }

  public subscript(at index: Int) -> [Entry] { rows[at: index] }
  public subscript(key: Bytes) -> [Entry] { key.withUnsafeBytes { rows[$0] ?? [] } }

  public func key(at index: Int) -> Bytes { rows.withKey(at: index) { Bytes(copying: $0) } }

  /// The sum of the counts of all edges.
  public func total(at index: Int) -> Int { rows[at: index].reduce(0) { $0 + Int($1.count) } }
  public func total(of key: RawSpan) -> Int { key.withUnsafeBytes { rows.index(of: $0) }.map(total(at:)) ?? 0 }

  /// Replaces the entry of an edge, which becomes the last of its key. A count of 0 removes it.
  public mutating func set(_ key: Bytes, to value: Value, count: UInt32, by edge: EdgeIdentity) {
    var source = sources[edge] ?? Source()
    let index = key.withUnsafeBytes { rows.insert($0, default: []).index }
    if let position = rows[at: index].firstIndex(where: { $0.edge == edge }) {
      let old = rows[at: index].remove(at: position)
      if old.round == source.round { source.current -= 1 } else { source.outdated -= 1 }
    }
    if count > 0 {
      rows[at: index].append(Entry(edge: edge, value: value, count: count, round: source.round))
      source.current += 1
    }
    if rows[at: index].isEmpty { key.withUnsafeBytes { _ = rows.remove($0) } }
    sources[edge] = source.current + source.outdated > 0 ? source : nil
  }

  /// Removes and returns what an edge no longer holds after this event.
  @discardableResult public mutating func handle(_ event: EdgeEvent) -> [Value] {
    switch event {
    case .attached(let edge):
      sources[edge] = sources[edge].map { Source(round: $0.round &+ 1, outdated: $0.current + $0.outdated) }
      return []
    case .reported(let edge): return removeOutdated(of: edge)
    case .lost(let edge):
      handle(.attached(edge))
      return removeOutdated(of: edge)
    case .settled: return []
    }
  }

  private mutating func removeOutdated(of edge: EdgeIdentity) -> [Value] {
    guard let source = sources[edge], source.outdated > 0 else { return [] }
    return (0..<count).reversed().compactMap { index in
      guard let entry = rows[at: index].first(where: { $0.edge == edge && $0.round != source.round }) else {
        return nil
      }
      set(key(at: index), to: entry.value, count: 0, by: edge)
      return entry.value
    }
  }
}
