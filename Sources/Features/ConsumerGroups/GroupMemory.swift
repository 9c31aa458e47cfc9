internal import Core
internal import FeatureKit
internal import ShardAPI

/// The memory of the groups of one shard, by owner: the messages that they have read, and their unfinished jobs.
///
/// Each group has its own copy of a message, so a limit for each group does not bound a client with many groups.
struct GroupMemory {
  /// A group whose worker hangs keeps `creditBytes`. The other groups of its owner must still have room.
  private static let smallestShare = 4 * GroupLimits.creditBytes
  /// What an unfinished job takes in `GroupJobs`, in the done ranges, and as a `StoredRetry`.
  static let bytesPerJob = 128

  private var capacity = 0
  private var total = 0
  /// For lookups only.
  private var held: [Owner: Int] = [:]
  /// Jobs have a share of their own, of the same size. Otherwise, the jobs that wait for a retry would leave no room
  /// to read them.
  private(set) var totalJobs = 0
  private var jobs: [Owner: Int] = [:]

  init(_ memory: ShardMemory) { limit(to: memory) }

  mutating func limit(to memory: ShardMemory) { capacity = max(2 * Self.smallestShare, memory.queue) }

  mutating func add(_ bytes: Int, for owner: Owner) {
    guard bytes != 0 else { return }
    total += bytes
    let own = (held[owner] ?? 0) + bytes
    held[owner] = own == 0 ? nil : own
  }

  mutating func add(jobs count: Int, for owner: Owner) {
    guard count != 0 else { return }
    totalJobs += count
    let own = (jobs[owner] ?? 0) + count
    jobs[owner] = own == 0 ? nil : own
  }

  /// How many unfinished jobs a group may have that has `count` now, and how many more out of the order of the log.
  /// The end of each share is reserved for those. Whatever the other groups hold, a group can keep one worker busy.
  func jobLimits(ofGroupWith count: Int, of owner: Owner) -> (inOrder: Int, outOfOrder: Int) {
    let room = min(share(of: owner) / Self.bytesPerJob - (jobs[owner] ?? 0), capacity / Self.bytesPerJob - totalJobs)
    let inOrder = min(max(GroupLimits.memberCredit, count + room - GroupLimits.outOfOrder), GroupLimits.unfinished)
    return (inOrder, min(max(0, count + room - inOrder), GroupLimits.outOfOrder))
  }

  /// Whether the owner can have another page.
  ///
  /// The hanging workers of a few owners can fill the capacity, and would then stop the groups of everybody else. So an
  /// owner that holds less than a page may read until the total is one and a half times the capacity.
  func hasRoom(for bytes: Int, of owner: Owner) -> Bool {
    let own = held[owner] ?? 0
    // A page has at least one message, however large, so a few of them can fill that reserve too. An owner that still
    // has at most `pageBytes` afterwards may therefore read up to twice the capacity.
    if own + bytes <= GroupCoordinator.pageBytes, total < 2 * capacity { return true }
    guard own >= GroupCoordinator.pageBytes else { return total < capacity + capacity / 2 }
    return own < share(of: owner) && total < capacity
  }

  /// Whether half of the capacity, or of the owner's share, is used. A group then reads only when its edges hold nothing,
  /// so that busy groups do not read ahead into the room that others need for their first page.
  func isNearlyFull(for owner: Owner) -> Bool { 2 * total >= capacity || 2 * (held[owner] ?? 0) >= share(of: owner) }

  private func share(of owner: Owner) -> Int {
    max(Self.smallestShare, Quota.share(of: capacity, total: 0, for: owner.tier))
  }
}
