public import Core
public import Feeds

/// What an administrator has removed. The leader informs the edges that still use it.
public struct OwnedRemoval: Sendable, Equatable {
  /// A session whose client was connected.
  public struct Session: Sendable, Equatable {
    public let claim: SessionClaim
    public let holder: SessionOwner
  }

  public var count = 0
  public var sessions: [Session] = []
  public var groups: [GroupName] = []
}

/// Lists and removes what clients have created. Both examine the whole table of the kind, and only administrators can request them.
extension ShardState {
  public func list(_ selection: OwnedSelection, after: Bytes, limit: Int) -> OwnedPage {
    var page = OwnedPage()
    var id: [UInt8] = []
    let none = UnsafeRawBufferPointer(start: nil, count: 0)
    func offer(_ name: UnsafeRawBufferPointer, _ topic: UnsafeRawBufferPointer, _ consumer: Consumer? = nil) {
      guard selection.contains(name) else { return }
      id.clear()
      id.append(contentsOf: name)
      id.append(0)
      id.append(contentsOf: topic)
      guard after.withUnsafeBytes({ $0.lexicographicallyPrecedes(id) }), id.withUnsafeBytes({ page.accepts($0) }) else { return }
      page.add(OwnedItem(id: Bytes(id), consumer: consumer), limit: limit)
    }
    switch selection.kind {
    case .consumers: for consumer in consumers.all { Bytes(consumer.name).withUnsafeBytes { offer($0, none, consumer) } }
    case .sessions: sessions.forEachClient { offer($0, none) }
    case .sharedSubscriptions:
      for progress in groups.all {
        progress.group.name.withUnsafeBytes { name in progress.group.filter.bytes.withUnsafeBytes { offer(name, $0) } }
      }
    case .keys:
      // Only a hash of a key's topic is stored.
      keys.publishers.forEach { name, _ in offer(IdempotencyKeys.parts(of: name).key, none) }
    }
    return page
  }

  mutating func remove(_ selection: OwnedSelection) -> OwnedRemoval {
    switch selection.kind {
    case .consumers:
      let names = consumers.all.map(\.name).filter { Bytes($0).withUnsafeBytes { selection.contains($0) } }
      for name in names { _ = consumers.delete(name) }
      return OwnedRemoval(count: names.count)
    case .sessions: return sessions.remove(selection)
    case .sharedSubscriptions:
      let names = groups.all.map(\.group).filter { $0.name.withUnsafeBytes { selection.contains($0) } }
      for name in names { groups.close(name) }
      return OwnedRemoval(count: names.count, groups: names)
    case .keys: return OwnedRemoval(count: keys.publishers.removeAll { selection.contains(IdempotencyKeys.parts(of: $0).key) })
    }
  }
}
