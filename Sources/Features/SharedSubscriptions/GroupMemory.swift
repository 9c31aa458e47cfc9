internal import Core
internal import FeatureKit
internal import ShardAPI

/// The bytes that the groups of one shard have read and not finished, by owner.
///
/// Each group has its own copy of a message, so a limit for each group does not bound a client with many groups.
struct GroupMemory {
  /// A group whose worker hangs keeps `creditBytes`. The other groups of its owner must still have room.
  private static let smallestShare = 4 * GroupLimits.creditBytes

  private let capacity: Int
  private var total = 0
  /// For lookups only.
  private var held: [Owner: Int] = [:]

  init(_ memory: ShardMemory) { capacity = max(2 * Self.smallestShare, memory.queue) }

  mutating func add(_ bytes: Int, for owner: Owner) {
    guard bytes != 0 else { return }
    total += bytes
    held[owner, default: 0] += bytes
  }

  /// Whether the owner can have another page. An owner with less than a page can also use a reserve.
  func hasRoom(for bytes: Int, of owner: Owner) -> Bool {
    let own = held[owner] ?? 0
    // A few large messages fill that reserve, so small ones have another.
    if own + bytes <= GroupCoordinator.pageBytes, total < 2 * capacity { return true }
    guard own >= GroupCoordinator.pageBytes else { return total < capacity + capacity / 2 }
    return own < share(of: owner) && total < capacity
  }

  /// From half of a limit on, the rest is for groups that have nothing.
  func isScarce(for owner: Owner) -> Bool { 2 * total >= capacity || 2 * (held[owner] ?? 0) >= share(of: owner) }

  private func share(of owner: Owner) -> Int {
    max(Self.smallestShare, Quota.share(of: capacity, total: 0, for: owner.standing))
  }
}
