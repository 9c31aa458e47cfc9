internal import Core
internal import Synchronization

/// The newest map that this node knows. Its threads share it; each event loop works with a reference of its own.
final class KnownShardMap: Sendable {
  private let map: Mutex<ShardMap>
  private let version: Atomic<Int>

  init(_ first: ShardMap) {
    map = Mutex(first)
    version = Atomic(first.version)
  }

  var current: ShardMap { map.withLock { $0 } }

  /// Usually takes no lock, so event loops can call it in every turn.
  func newer(than other: ShardMap) -> ShardMap? { version.load(ordering: .acquiring) > other.version ? current : nil }

  /// Adopts the map if it is newer, and returns whether it was.
  func learn(_ new: ShardMap) -> Bool {
    map.withLock { map in
      guard new.version > map.version else { return false }
      map = new
      version.store(new.version, ordering: .releasing)
      return true
    }
  }
}
