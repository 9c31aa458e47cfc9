package import Core
package import Feeds

/// The edges that are attached to a shard. It is in the log, so that a new leader knows when it has heard from all.
package struct EdgeRoster: FeatureTable {
  package enum Command: Coded {
    case add(EdgeIdentity)
    case remove(EdgeIdentity)

    package static let blanks: [Self] = [.add(.blank), .remove(.blank)]

    package func coded(by c: Coder) -> Self {
      switch self {
      case .add(let edge): c.kind(0, .add(c.value(edge)))
      case .remove(let edge): c.kind(1, .remove(c.value(edge)))
      }
    }
  }

  package static let feature = FeatureTag.attachment

  package private(set) var edges: [EdgeIdentity] = []

  package init() {}

  package mutating func apply(_ command: Command, at offset: Offset, time: WallTime) -> Result<Void, ShardError> {
    switch command {
    case .add(let edge): _ = restore(edge)
    case .remove(let edge): edges.removeAll { $0 == edge }
    }
    return .success(())
  }

  package func snapshot() -> (count: Int, item: (Int) -> EdgeIdentity) { (edges.count, { edges[$0] }) }

  package mutating func restore(_ edge: EdgeIdentity) -> Bool {
    guard !edges.contains(edge) else { return false }
    edges.append(edge)
    return true
  }

  package func list(into listing: inout OwnedListing) {}
  package func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}
