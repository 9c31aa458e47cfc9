internal import Core
internal import FeatureKit
internal import ShardAPI

/// The reads whose clients have left. They end at their next step, without a reply.
struct WithdrawnReads {
  private struct Key: Hashable {
    let edge: EdgeLoopID
    let ticket: Ticket
  }

  /// An edge has far fewer reads in progress. A read that is forgotten here only runs to the end of its page.
  static var generation: Int { 8192 }

  // For lookups only.
  private var newer: Set<Key> = []
  private var older: Set<Key> = []
  private var agedAt = Instant.zero
  /// Whether a read that waits for the disk may have been withdrawn.
  var hasNew = false

  mutating func insert(_ requester: Requester) {
    if newer.count == Self.generation { age() }
    newer.insert(Key(edge: requester.edge, ticket: requester.ticket))
    hasNew = true
  }

  /// Pass every request for a page or a history, because an edge that has started again uses its tickets again.
  mutating func note(_ request: ShardRequest) {
    guard !newer.isEmpty || !older.isEmpty else { return }
    let key = Key(edge: request.edge, ticket: request.ticket)
    newer.remove(key)
    older.remove(key)
  }

  func contains(_ requester: Requester) -> Bool {
    let key = Key(edge: requester.edge, ticket: requester.ticket)
    return newer.contains(key) || older.contains(key)
  }

  mutating func tick(at now: Instant) {
    guard now - agedAt >= ReplicaReader.longestWait else { return }
    agedAt = now
    age()
  }

  private mutating func age() { older = exchange(&newer, with: []) }
}
