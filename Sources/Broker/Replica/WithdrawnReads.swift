internal import Core
internal import FeatureKit
internal import ShardAPI

/// The reads whose clients have left. They end at their next step, without a reply.
///
/// An edge withdraws a read with a second one that has the same ticket and asks for nothing. To release 0.3.0 that is an
/// ordinary request, so it needs no format level.
struct WithdrawnReads {
  private struct Key: Hashable {
    let edge: EdgeReactorID
    let ticket: Ticket
  }

  /// An edge has far fewer reads in progress. A read that is forgotten here only runs to the end of its page.
  private static var generation: Int { 8192 }

  // For lookups only.
  private var newer: Set<Key> = []
  private var older: Set<Key> = []
  private var agedAt = Instant.zero
  /// Whether a read that waits for the disk may have been withdrawn.
  var hasNew = false

  /// Pass every request for a page or a history.
  mutating func note(_ request: ShardRequest) {
    let key = Key(edge: request.edge, ticket: request.ticket)
    if case .read(let read) = request.operation, read.start == .latest, read.filters.isEmpty, request.ticket != .none {
      if newer.count == Self.generation { age() }
      newer.insert(key)
      hasNew = true
    } else if !newer.isEmpty || !older.isEmpty {
      // An edge that has started again uses its tickets again.
      newer.remove(key)
      older.remove(key)
    }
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
