package import Core
package import ShardAPI

/// The edges that are attached to a shard. The list is replicated through the log, so that a new leader knows when all
/// edges have reported to it.
package struct EdgeList: FeatureTable {
  package struct Entry: Coded, Equatable {
    package static let blanks = [Entry(.blank, lostFor: [])]

    package let edge: EdgeIdentity
    package let lostFor: [FeatureTag]

    package init(_ edge: EdgeIdentity, lostFor: [FeatureTag]) {
      self.edge = edge
      self.lostFor = lostFor
    }

    package func coded(by c: Coder) -> Self { Self(c.value(edge), lostFor: c.list(lostFor, atMost: Int(UInt8.max))) }
  }

  package enum Command: Coded {
    case set(Entry)
    case remove(EdgeIdentity)

    package static let blanks: [Self] = [.set(.blank), .remove(.blank)]

    package func coded(by c: Coder) -> Self {
      switch self {
      case .set(let entry): c.kind(0, .set(c.value(entry)))
      case .remove(let edge): c.kind(1, .remove(c.value(edge)))
      }
    }
  }

  package static let feature = FeatureTag.attachment

  package private(set) var entries: [Entry] = []

  package init() {}

  package var memory: Int { 128 * entries.count }

  package mutating func apply(_ command: Command, at offset: Offset, time: WallTime) -> Result<Void, ShardError> {
    switch command {
    case .set(let entry): entries = entries.filter { $0.edge != entry.edge } + [entry]
    case .remove(let edge): entries.removeAll { $0.edge == edge }
    }
    return .success(())
  }

  /// After a split, both shards keep the whole list. Any edge may have clients that use the child's topics, so the
  /// child's first leader must also hear from all edges before it declares a client gone.
  package func keep(_ half: ShardHalf) {}

  package func snapshot() -> (count: Int, item: (Int) -> Entry) { (entries.count, { entries[$0] }) }

  package mutating func restore(_ entry: Entry) -> Bool {
    guard !entries.contains(where: { $0.edge == entry.edge }) else { return false }
    entries.append(entry)
    return true
  }

  package func list(into listing: inout OwnedListing) {}
  package func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}
