public import Core

public struct OwnedReply: Sendable {
  public var shard: ShardID
  public var ticket: Ticket
  public var result: Result<OwnedPage, ShardError>

  public init(shard: ShardID, ticket: Ticket, result: Result<OwnedPage, ShardError>) {
    self.shard = shard
    self.ticket = ticket
    self.result = result
  }
}

/// One thing that a client has created.
public struct OwnedItem: Sendable {
  /// The longest key that a record can have, a zero byte, and a topic.
  public static let maximumIDLength = 0xffff + 1 + Topic.maximumLength

  /// The stored name, a zero byte, and the topic or filter that belongs to the name. Lists are sorted by it.
  public let id: Bytes
  /// What its feature tells about it, encoded. It can be empty.
  public let detail: Bytes

  public init(id: Bytes, detail: Bytes = Bytes()) {
    self.id = id
    self.detail = detail
  }

  public var storedName: Bytes { id.slice(0..<id.withUnsafeBytes { $0.lastIndex(of: 0) ?? $0.count }) }
  public var topic: Bytes { id.slice(min(id.count, storedName.count + 1)..<id.count) }

  var byteCount: Int { id.count + detail.count }
}

/// The result of an `OwnedOperation`, from one shard or from several.
///
/// Items can be added in any order. The page keeps the first ones, and has no holes: the next page starts after its
/// last item.
public struct OwnedPage: Sendable {
  public static let maximumItems = 1000
  /// Only a page with a single item can be larger.
  public static let maximumBytes = 256 << 10

  public private(set) var items: [OwnedItem]
  /// Whether items follow the last one.
  public private(set) var hasMore: Bool
  /// How many entries were removed.
  public private(set) var removed: Int
  private var byteCount: Int

  public init(items: [OwnedItem] = [], hasMore: Bool = false, removed: Int = 0) {
    self.items = items
    self.hasMore = hasMore
    self.removed = removed
    byteCount = items.reduce(0) { $0 + $1.byteCount }
  }

  /// Whether an item with this `id` could become part of the page.
  public func accepts(_ id: UnsafeRawBufferPointer) -> Bool {
    !hasMore || items.last?.id.withUnsafeBytes { id.lexicographicallyPrecedes($0) } == true
  }

  public mutating func add(_ item: OwnedItem, limit: Int) {
    guard item.id.withUnsafeBytes({ accepts($0) }) else { return }
    let index = items.lowerBound { $0.id.precedes(item.id) }
    // A feature can store the same item in several shards.
    guard index == items.count || items[index].id != item.id else { return }
    items.insert(item, at: index)
    byteCount += item.byteCount
    while items.count > 1, items.count > limit || byteCount > Self.maximumBytes { removeLast() }
  }

  /// Adds the page of another shard.
  public mutating func merge(_ other: OwnedPage, limit: Int) {
    removed += other.removed
    for item in other.items { add(item, limit: limit) }
    guard other.hasMore, let end = other.items.last?.id else { return }
    // The other shard may have items that belong before these.
    while let last = items.last, end.precedes(last.id) { removeLast() }
    hasMore = true
  }

  private mutating func removeLast() {
    byteCount -= items.removeLast().byteCount
    hasMore = true
  }
}

extension OwnedPage: Coded {
  public static let blanks = [OwnedPage()]

  public func coded(by c: Coder) -> Self {
    let items = c.list(items, atMost: Self.maximumItems, blank: OwnedItem(id: Bytes())) {
      OwnedItem(
        id: c.bytes($0.id, atMost: OwnedItem.maximumIDLength),
        detail: c.bytes($0.detail, atMost: FeatureMessage.maximumLength))
    }
    return Self(items: items, hasMore: c.flag(hasMore), removed: c.number(removed, atMost: Int(UInt32.max)))
  }
}

/// Collects one page from a table that offers all its entries.
public struct OwnedListing {
  public private(set) var page = OwnedPage()
  private let selection: OwnedSelection
  private let after: Bytes
  private let limit: Int
  private var id: [UInt8] = []

  public init(_ selection: OwnedSelection, after: Bytes, limit: Int) {
    self.selection = selection
    self.after = after
    self.limit = limit
  }

  public mutating func offer(_ name: UnsafeRawBufferPointer, topic: Bytes = Bytes(), detail: () -> Bytes = { Bytes() })
  {
    guard selection.contains(name) else { return }
    id.clear()
    id.append(contentsOf: name)
    id.append(0)
    topic.withUnsafeBytes { id.append(contentsOf: $0) }
    guard after.withUnsafeBytes({ $0.lexicographicallyPrecedes(id) }), id.withUnsafeBytes({ page.accepts($0) }) else {
      return
    }
    page.add(OwnedItem(id: Bytes(id), detail: detail()), limit: limit)
  }
}
