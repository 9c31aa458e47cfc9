public import Core
internal import FeatureKit
public import ShardAPI

/// The result of a removal by an administrator.
public struct OwnedRemoval {
  public let count: Int
  /// The `Removal` of the feature's table, with which the leader informs the edges. Nil for keys.
  public let ofFeature: Any?
}

/// Lists and removes what clients have created. Both examine the whole table of the kind, and only administrators can
/// request them.
extension ShardState {
  public func list(_ selection: OwnedSelection, after: Bytes, limit: Int) -> OwnedPage {
    var listing = OwnedListing(selection, after: after, limit: limit)
    if let index = tables.index(of: selection.kind) {
      tables[index].list(into: &listing)
    } else if selection.kind == .keys {
      // Only a hash of a key's topic is stored.
      keys.publishers.forEach { name, _ in listing.offer(IdempotencyKeys.parts(of: name).key) }
    }
    return listing.page
  }

  mutating func remove(_ selection: OwnedSelection) -> OwnedRemoval {
    guard let index = tables.index(of: selection.kind) else {
      let count =
        selection.kind == .keys
        ? keys.publishers.removeAll { selection.contains(IdempotencyKeys.parts(of: $0).key) } : 0
      return OwnedRemoval(count: count, ofFeature: nil)
    }
    let (count, removal) = tables[index].removeSelected(selection)
    return OwnedRemoval(count: count, ofFeature: removal)
  }
}
