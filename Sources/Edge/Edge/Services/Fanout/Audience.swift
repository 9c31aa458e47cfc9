internal import Core
internal import EdgeKit
internal import Reading

/// The subscribers on one event loop that have the same filters and the same format, and can therefore share one stream
/// of rendered messages. A subscriber is one of these:
///
/// - A *member* keeps up with the stream. It is just a socket and a position in the stream.
/// - A *reader* has its own cursor. A member that falls too far behind becomes a `Reader`, and joins again when it has
///   caught up.
/// - A *waiter* is a long-poll. It is answered in the next turn that brings a message.
///
/// Many audiences have only one client, so this object must stay small.
final class Audience: Hashable {
  /// 24 bytes, stored contiguously. A flush touches nothing else of a connection that keeps up.
  struct Member {
    var position: UInt64
    var connection: SlotKey
    var socket: ClientSocket
    var isStalled: Bool
  }

  /// The shards that can contain matching messages. All audiences that read the same single shard share one list.
  final class ShardList {
    /// Sorted.
    let shards: [ShardID]
    /// The index in `shards` for each shard number; -1 for shards that are not in it.
    let indices: [Int32]

    init(_ shards: [ShardID], among count: Int) {
      self.shards = shards
      var indices = [Int32](repeating: -1, count: count)
      for (position, shard) in shards.enumerated() { indices[shard.index] = Int32(position) }
      self.indices = indices
    }
  }

  /// The subscribers that are not members. Most audiences have none.
  private final class Others {
    var waiters: [(connection: SlotKey, position: UInt64)] = []
    var readers: [SlotKey] = []
    var parkedReaders: [SlotKey] = []
    var parkedOffsets: [Offset]?
    var own: OwnFilters?
    var emptySince: Instant?
    var hasResponsesDue = false
    var shardsWithoutSelection: [ShardID] = []

    var isEmpty: Bool { waiters.isEmpty && readers.isEmpty && parkedReaders.isEmpty && own == nil }
  }

  /// Sorted and without duplicates. Empty if it has `own` filters.
  let filters: [Filter]
  var shardList: ShardList
  var members: [Member] = []
  private var others: Others?
  var stream = AudienceStream()

  /// The last record that was rendered for this audience, so that overlapping filters deliver it once.
  var lastRecord: UInt64 = 0
  var lastSent: Instant
  /// The sum of the offsets in the last cursor that members received; `announcedAt` is when they received it. A
  /// heartbeat contains the cursor only if it has changed.
  var announcedProgress = UInt64.max
  var announcedAt: Instant

  /// The lowest member position seen in this round, which is one trip through `members`. When the round ends, the
  /// stream is freed up to this position.
  var roundMinimum = UInt64.max
  /// The member to visit next. Flushing goes around in a circle; messages that arrive meanwhile are sent from this
  /// member on.
  var flushIndex: Int32 = 0
  /// The number of members to visit until all have been visited since the last message.
  var passRemaining: Int32 = 0

  private let number: Int32
  /// The format and `shardList` are replaced when the filters of a single client's audience change.
  var format: EventFormat
  var isDirty = false
  /// Whether the audience is in `audiencesWithReaders`.
  var isListedWithReaders = false
  /// Whether the audience is in `audiencesToWake`.
  var isWakeScheduled = false
  /// Whether readers must wait to join, because the audience was cut off from the current `Burst`.
  var isBarred = false

  init(_ format: EventFormat, _ filters: [Filter], index: Int, shards: ShardList, now: Instant) {
    self.format = format
    self.filters = filters
    number = Int32(index)
    shardList = shards
    lastSent = now
    announcedAt = now
  }

  static func == (a: Audience, b: Audience) -> Bool { a.format == b.format && a.filters == b.filters }
  func hash(into hasher: inout Hasher) {
    hasher.combine(filters)
    hasher.combine(format.selection)
  }

  var index: Int { Int(number) }
  var shards: [ShardID] { shardList.shards }
  var shardIndices: [Int32] { shardList.indices }
  var isEmpty: Bool { members.isEmpty && others?.isEmpty != false }

  var clientCount: Int { members.count + waiters.count + readers.count + parkedReaders.count }

  // MARK: Members

  /// The stream has new bytes: all members must be visited again.
  func startPass() {
    passRemaining = Int32(members.count)
    if flushIndex >= members.count { flushIndex = 0 }
  }

  func join(_ connection: SlotKey, socket: ClientSocket, stalled: Bool) -> Int {
    if others?.isEmpty == true { others = nil }
    members.append(Member(position: stream.end, connection: connection, socket: socket, isStalled: stalled))
    return members.count - 1
  }

  /// Removes a member. The last member moves to its index, which `moved` reports.
  func leave(at index: Int, moved: (SlotKey, Int) -> Void) {
    let last = members.count - 1
    if index != last {
      members[index] = members[last]
      // The moved member may not have been visited in this round.
      roundMinimum = min(roundMinimum, members[index].position)
      moved(members[index].connection, index)
    }
    members.removeLast()
    // The moved member may not have been visited in this pass.
    if isDirty { startPass() }
  }

  /// Whether the member at `index` is still this connection, is not stalled, and has unsent bytes.
  func hasUnsentBytes(_ index: Int, _ connection: SlotKey, to end: UInt64) -> Bool {
    index < members.count && members[index].connection == connection && !members[index].isStalled
      && members[index].position < end
  }

  // MARK: Other subscribers

  private func makeOthers() -> Others {
    if others == nil { others = Others() }
    return others.unsafelyUnwrapped
  }

  /// Long-polls, with the position in the stream after which they want messages.
  var waiters: [(connection: SlotKey, position: UInt64)] {
    get { others?.waiters ?? [] }
    _modify { yield &makeOthers().waiters }
  }

  /// Whether the waiters receive their responses at the end of this turn.
  var hasResponsesDue: Bool {
    get { others?.hasResponsesDue ?? false }
    _modify { yield &makeOthers().hasResponsesDue }
  }

  /// Readers that wait until every filter is live on every shard, or until new messages arrive.
  var readers: [SlotKey] {
    get { others?.readers ?? [] }
    _modify { yield &makeOthers().readers }
  }

  /// Readers that have caught up but are served individually. They sleep until a matching message arrives.
  var parkedReaders: [SlotKey] {
    get { others?.parkedReaders ?? [] }
    _modify { yield &makeOthers().parkedReaders }
  }

  /// The offsets of the parked readers once a matching message has arrived. Until then they are those of the feeds.
  var parkedOffsets: [Offset]? {
    get { others?.parkedOffsets }
    _modify { yield &makeOthers().parkedOffsets }
  }

  /// The shards in which a message of the stream has ended the selection; see `MessageSelection.endsAt`.
  var shardsWithoutSelection: [ShardID] {
    get { others?.shardsWithoutSelection ?? [] }
    _modify { yield &makeOthers().shardsWithoutSelection }
  }

  var hasSelectionEnded: Bool { !shardsWithoutSelection.isEmpty && shards.allSatisfy(shardsWithoutSelection.contains) }

  /// Since when the audience has no subscribers; nil while it has some.
  var emptySince: Instant? {
    get { others?.emptySince }
    _modify { yield &makeOthers().emptySince }
  }

  /// The filters of an audience that belongs to one client. While they are set, the audience is kept even if the client
  /// is not reading.
  var own: OwnFilters? {
    get { others?.own }
    set { makeOthers().own = newValue }
  }

  func has(_ filter: Filter) -> Bool { own?.contains(filter) ?? filters.contains(filter) }

  var hasWaiters: Bool { others?.waiters.isEmpty == false }
  var hasReaders: Bool { others.map { !$0.readers.isEmpty || !$0.parkedReaders.isEmpty } ?? false }
  var hasParkedReaders: Bool { others?.parkedReaders.isEmpty == false }

  /// Whether the stream contains messages that the waiter has not received.
  func hasMessages(for waiter: SlotKey) -> Bool {
    waiters.contains { $0.connection == waiter && $0.position < stream.end }
  }

  func remove(waiter: SlotKey) {
    if let at = waiters.firstIndex(where: { $0.connection == waiter }) {
      waiters.swapAt(at, waiters.count - 1)
      waiters.removeLast()
    }
  }

  func remove(parked reader: SlotKey) {
    if let at = parkedReaders.firstIndex(of: reader) {
      parkedReaders.swapAt(at, parkedReaders.count - 1)
      parkedReaders.removeLast()
    }
  }

  func remove(reader: SlotKey) {
    if let at = readers.firstIndex(of: reader) {
      readers.swapAt(at, readers.count - 1)
      readers.removeLast()
      if readers.isEmpty { readers = [] }
    }
  }
}
