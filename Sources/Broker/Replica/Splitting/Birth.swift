public import Core
public import Journal
public import Raft
internal import Shard

/// A committed split whose child has no files on this broker yet. It holds an immutable copy of the parent's state from
/// before the split, so that another thread can divide that state.
struct UnbornChild: @unchecked Sendable {
  let split: ShardSplit
  private let entry: Bytes
  private let parent: ShardState
  private let marker: EntryMarker
  /// Computes the child's part of a large state, in parallel with the parent's part. Only the event loop may use this.
  private var computation: Computation<ShardState?>?
  private var computed: ShardState?

  /// Nil unless the next entry for this state is the split.
  init?(of parent: ShardState, at appended: PendingAppend, marker: EntryMarker) {
    guard appended.last == parent.applied.next,
      let split = appended.bytes.withUnsafeBytes({ ShardSplit(in: RecordView(trusting: $0.baseAddress!)) })
    else { return nil }
    self.split = split
    self.parent = parent
    self.marker = marker
    entry = appended.bytes
  }

  var term: Term { entry.withUnsafeBytes { RecordView(trusting: $0.baseAddress!).term } }

  /// The state of the parent after the split. Nil if the entry is invalid: applying it to the original reports why.
  func makeParentState() -> ShardState? {
    var state = parent
    var outcomes: [CommandOutcome] = []
    let applied: Void? = marker.applying(entry) { try? state.apply($0, outcomes: &outcomes) }
    return applied.map { state }
  }

  /// The result is nil if the entry is invalid. Then the split is not applied.
  mutating func beginComputing() -> any BackgroundWork {
    let work = Computation<ShardState?>(isForChild: true) { [parent, entry, marker] in
      marker.applying(entry) { try? parent.child(applying: $0) }
    }
    computation = work
    return work
  }

  /// Returns false while the other thread is still computing.
  mutating func finishComputing() -> Bool {
    guard computation?.isDone != false else { return false }
    if let finished = computation.take() { computed = finished.removeResult() ?? nil }
    return true
  }

  func makeState() -> ShardState {
    if let computed { return computed }
    return marker.applying(entry) { record in
      do throws(ShardStateError) { return try parent.child(applying: record) } catch {
        preconditionFailure("the parent has applied the same entry: \(error)")
      }
    }
  }
}

/// The splits of this replica whose children may have no files yet. While there are any, the parent erases nothing and
/// starts no snapshot. So the parent keeps the children's messages, and replays the splits after a crash.
struct PendingBirths {
  /// The committed split for which the parent's half of the state is being computed. Until that is done, the replica
  /// applies nothing, as if it had not learned of the commit.
  var division: (child: UnbornChild, half: Computation<ShardState?>)?
  /// Oldest first.
  var children: [UnbornChild] = []
  /// Whether another thread is creating the files of the oldest child.
  var isInProgress = false
  var retry = RetrySchedule(first: .milliseconds(100), longest: .seconds(2))
  /// The newest shard map at the time when this replica copied old entries from a leader. That leader may already have
  /// erased the messages of the children that are complete in this map.
  var mapWhileCopying: ShardMap?

  var isEmpty: Bool { children.isEmpty }
}

/// Everything that a broker needs to create its replica of a new shard from its replica of the parent.
public struct Birth: Sendable {
  let unborn: UnbornChild
  let outline: LogMetadata
  public let log: InheritedLog
  /// The newest shard map that the parent knows.
  public let map: ShardMap
  public let settings: ClusterSettings
  /// Whether this broker leads the parent, and so starts the child's first election.
  public let campaigns: Bool

  public var child: ShardID { unborn.split.child }
  public var term: Term { unborn.term }

  /// This takes time in proportion to the state.
  public func makeState() -> NewbornState { NewbornState(ReplicaSnapshot(outline: outline, state: unborn.makeState())) }
}

/// The content of a child's first snapshot. The child starts with it, so that publishers do not wait until it has
/// decoded the file.
public struct NewbornState {
  let snapshot: ReplicaSnapshot

  fileprivate init(_ snapshot: ReplicaSnapshot) { self.snapshot = snapshot }

  /// The body of the snapshot.
  public func encoded() -> Bytes { ReplicaSnapshot.encode(snapshot.outline, snapshot.state) }
}

/// Tells which new shards a replica can still create through a split. The broker uses it to decide between waiting for
/// that split and copying the shard from its leader.
public struct BirthProspect: Equatable, Sendable {
  /// The lowest shard number that can still be created. The replica is past the splits of all lower numbers.
  public var firstChild: Int
  /// Whether the replica's log already contains the next split.
  public var hasSplit: Bool
}

extension ShardMap {
  /// Whether the shard exists, and has had a leader.
  public func hasCompleted(_ child: ShardID) -> Bool { child.index < (isComplete ? count : count - 1) }
}
