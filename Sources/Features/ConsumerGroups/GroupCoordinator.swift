internal import Core
internal import FeatureKit
internal import ShardAPI

/// The leader's in-memory state for the consumer groups of one shard: for each group, its `GroupAssignments` and the
/// page of messages that was read ahead. It decides which group may read next, within `GroupMemory`.
struct GroupCoordinator {
  struct Entry {
    let group: GroupName
    /// Whose share of the `GroupMemory` it uses.
    var owner: Owner
    var assignments = GroupAssignments()
    /// The group exists in the state, and the assignments start at its cursor.
    var isStarted = false
    /// This leader has created the group, so no earlier leader has assigned its messages.
    var isNew = false
    /// The read in progress, and the round of the assignments in which it started.
    var reading: (number: UInt64, round: Int)?
    /// The read in progress for the `Overtaking`. Its page is used at once, and not kept.
    var readingToOvertake: UInt64?
    /// Records that were read and not assigned yet, and the offset up to which the page reaches.
    var readAhead = Queue<Bytes>()
    var readAheadUpTo = Offset.zero
    var readAheadRound = 0
    /// The size of the last page. The same amount is reserved while the next page is being read.
    var lastPageBytes = 0
    /// Sent with the next push.
    var gap: ReadGap?
    /// See `Cursor.known`. A new leader lacks it, and may repeat a gap.
    fileprivate var knownByLastPage = Offset.zero
    /// Requests whose acknowledgements are not in the log yet.
    var acknowledging: [Requester] = []
    /// Requests that end the group, each with its answer if the group turns out to have members.
    var leaving: [(requester: Requester, refusal: ShardError?, isPermanent: Bool)] = []

    /// `knownByLastPage`, or zero in a new round. A new round rereads messages that were assigned before, and if those
    /// have expired since, that gap has not been reported.
    var known: Offset { readAheadRound == assignments.round ? knownByLastPage : .zero }

    var heldBytes: Int {
      assignments.edges.reduce(reading == nil && readAhead.isEmpty ? 0 : lastPageBytes) { $0 + $1.bytes }
        + (readingToOvertake == nil ? 0 : GroupCoordinator.pageBytes)
    }

    var isEmpty: Bool {
      !isStarted && assignments.edges.isEmpty && assignments.pending.isEmpty && assignments.acknowledged.isEmpty
        && acknowledging.isEmpty
        && leaving.isEmpty
    }
  }

  /// The size of a page that is read for a group.
  static let pageBytes = 64 << 10
  /// After this many entries without matching messages, the progress of a quiet group is written to the log. Also when
  /// retention reaches its cursor.
  static let idleEntries: UInt64 = 1024
  /// The approximate number of ranges in one entry of the log. The rest follows with the next tick.
  static let rangesPerEntry = 16_384

  private(set) var entries: [Entry] = []
  /// For lookups only.
  private var byName: [GroupName: Int] = [:]
  private var lastRead: UInt64 = 0
  /// Since when the groups without members have been empty. For lookups only.
  private var emptySince: [GroupName: Instant] = [:]
  private var memory = GroupMemory(.largest)
  /// Each turn starts after the group that was served last, so that all groups get a fair part of the memory and links.
  var lastServed = -1

  var members: Int { entries.reduce(0) { $0 + $1.assignments.members } }

  mutating func end() -> [Entry] {
    byName.removeAll()
    emptySince.removeAll()
    return exchange(&entries, with: [])
  }

  func index(of group: GroupName) -> Int? { byName[group] }

  mutating func entry(_ group: GroupName) -> Int {
    if let index = byName[group] { return index }
    entries.append(Entry(group: group, owner: Owner(of: group.name)))
    byName[group] = entries.count - 1
    return entries.count - 1
  }

  /// Whether all sessions of the group have ended. Call this regularly for every group in the state.
  mutating func hasEnded(_ progress: GroupProgress, members: Int, at now: Instant) -> Bool {
    guard members == 0 else {
      emptySince[progress.group] = nil
      return false
    }
    guard let began = emptySince[progress.group] else {
      emptySince[progress.group] = now
      return false
    }
    return now - began >= max(GroupLimits.emptyTimeout, .seconds(Int(progress.expiry)))
  }

  mutating func remove(_ group: GroupName) {
    emptySince[group] = nil
    guard let index = byName.removeValue(forKey: group) else { return }
    entries.swapAt(index, entries.count - 1)
    entries.removeLast()
    if index < entries.count { byName[entries[index].group] = index }
  }

  subscript(index: Int) -> Entry {
    get { entries[index] }
    _modify { yield &entries[index] }
  }

  mutating func handle(_ event: EdgeEvent) {
    for index in entries.indices { entries[index].assignments.handle(event) }
  }

  /// Counts what the groups hold, and returns the index of the group to serve first.
  mutating func beginTurn(with limit: ShardMemory) -> Int {
    let before = exchange(&memory, with: GroupMemory(limit))
    for index in entries.indices {
      let owner = entries[index].owner
      // Free the page while memory is low. It is read again when a member can accept messages.
      if !entries[index].readAhead.isEmpty, !entries[index].assignments.canAssign, before.isNearlyFull(for: owner) {
        entries[index].readAhead = Queue()
      }
      memory.add(entries[index].heldBytes, for: owner)
    }
    return lastServed + 1
  }

  /// Returns the number of the read for the next page of a group, or nil if the group needs none now.
  mutating func beginRead(_ index: Int, committed: Offset) -> UInt64? {
    guard entries[index].isStarted, entries[index].reading == nil, entries[index].readAhead.isEmpty else { return nil }
    entries[index].assignments.skipToNextWaiting()
    let entry = entries[index]
    guard entry.assignments.position < committed, entry.assignments.canAssign else { return nil }
    guard !memory.isNearlyFull(for: entry.owner) || entry.heldBytes == 0 else { return nil }
    guard memory.hasRoom(for: entry.lastPageBytes, of: entry.owner) else { return nil }
    memory.add(entry.lastPageBytes, for: entry.owner)
    lastRead += 1
    entries[index].reading = (lastRead, entry.assignments.round)
    return lastRead
  }

  /// Like `beginRead`, for the second scan (see `Overtaking`). Also returns the offset after which to read.
  mutating func beginReadToOvertake(_ index: Int, _ progress: GroupProgress, committed: Offset) -> (
    number: UInt64, start: Offset
  )? {
    guard entries[index].readingToOvertake == nil,
      let start = entries[index].assignments.beginOvertaking(progress, committed: committed)
    else { return nil }
    guard memory.hasRoom(for: Self.pageBytes, of: entries[index].owner) else {
      entries[index].assignments.pauseOvertaking()
      return nil
    }
    memory.add(Self.pageBytes, for: entries[index].owner)
    lastRead += 1
    entries[index].readingToOvertake = lastRead
    return (lastRead, start)
  }

  /// Returns the index of its group, or nil if that has ended.
  mutating func finishReadToOvertake(_ number: UInt64, of name: GroupName) -> Int? {
    guard let index = byName[name], entries[index].readingToOvertake == number else { return nil }
    entries[index].readingToOvertake = nil
    memory.add(-Self.pageBytes, for: entries[index].owner)
    return index
  }

  /// Ends a read. Returns the index of its group, or nil if the result is no longer useful.
  mutating func finishRead(_ number: UInt64, of name: GroupName) -> Int? {
    guard let index = byName[name], let reading = entries[index].reading, reading.number == number
    else { return nil }
    entries[index].reading = nil
    memory.add(-entries[index].lastPageBytes, for: entries[index].owner)
    return reading.round == entries[index].assignments.round ? index : nil
  }

  /// Stores a page that was read. If the pages of other groups were larger than expected, it is read again later.
  mutating func store(_ page: LogPage, _ index: Int) {
    let bytes = page.pieces.reduce(0) { $0 + $1.count }
    entries[index].lastPageBytes = bytes
    guard bytes == 0 || memory.hasRoom(for: bytes, of: entries[index].owner) else { return }
    memory.add(bytes, for: entries[index].owner)
    entries[index].noteGap(of: page)
    entries[index].readAheadUpTo = page.upTo
    entries[index].readAheadRound = entries[index].assignments.round
    for piece in page.pieces {
      var start = 0
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          entries[index].readAhead.append(piece.slice(start..<start + record.length))
          start += record.length
        }
      }
    }
    if entries[index].readAhead.isEmpty { entries[index].assignments.finishScan(at: page.upTo) }
  }
}

extension GroupCoordinator.Entry {
  /// Records a page's gap if the group has really lost messages. When a range is read again, messages that are already
  /// assigned or done are no loss.
  fileprivate mutating func noteGap(of page: LogPage) {
    guard let gap = page.gap else { return knownByLastPage = page.known }
    let found = Set(page.pieces.flatMap { $0.withUnsafeBytes { RecordSequence(trusting: $0).map(\.offset) } })
    let lacksUnassigned = assignments.pending.contains {
      $0.isWaiting && $0.offset > gap.from && $0.offset <= page.upTo && !found.contains($0.offset)
    }
    let isLoss = lacksUnassigned || min(page.upTo, page.newestLoss) > assignments.scanned
    knownByLastPage = isLoss ? page.known : known
    assignments.finishScan(at: gap.to)
    if isLoss { addGap(gap) }
  }

  private mutating func addGap(_ gap: ReadGap) {
    guard let earlier = self.gap else {
      self.gap = gap
      return
    }
    let skipped = earlier.skipped.flatMap { before in gap.skipped.map { before + $0 } }
    self.gap = ReadGap(reason: earlier.reason, from: earlier.from, to: gap.to, skipped: skipped)
  }

  /// Assigns the records that were read, as far as the edges accept them. Returns the records for each edge.
  mutating func assignMessages(of contents: any ShardContents, isDone: (Offset) -> Bool) -> [(
    edge: EdgeIdentity, pieces: [Bytes]
  )] {
    var given: [(edge: EdgeIdentity, pieces: [Bytes])] = []
    if readAheadRound != assignments.round { readAhead = Queue() }
    while let record = readAhead.first {
      let (offset, publisher, isDeleted) = record.withUnsafeBytes { bytes in
        let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
        return (view.offset, Overtaking.publisher(of: view), contents.isDeleted(view))
      }
      guard !isDeleted else {
        // The next read leaves the message out, and has the gap if there is one.
        readAhead = Queue()
        return given
      }
      switch assignments.offer(offset, bytes: record.count, publisher: publisher, isDone: isDone(offset)) {
      case .wait: return given
      case .skip: break
      case .assign(let edge): given.add(record, for: edge)
      }
      _ = readAhead.removeFirst()
      if readAhead.isEmpty { assignments.finishScan(at: readAheadUpTo) }
    }
    return given
  }

  /// Assigns the records of a page that may overtake. Returns the records for each edge.
  mutating func overtake(
    with page: LogPage, of contents: any ShardContents, _ progress: GroupProgress, committed: Offset
  ) -> [(edge: EdgeIdentity, pieces: [Bytes])] {
    var given: [(edge: EdgeIdentity, pieces: [Bytes])] = []
    for piece in page.pieces {
      let isComplete = piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          // The next read leaves the message out.
          if contents.isDeleted(record) { return false }
          let publisher = Overtaking.publisher(of: record)
          switch assignments.offerAhead(record.offset, bytes: record.length, publisher: publisher, progress) {
          case .wait: return false
          case .skip: break
          case .assign(let edge): given.add(Bytes(copying: record.encoded), for: edge)
          }
        }
        return true
      }
      guard isComplete else { return given }
    }
    assignments.finishPageAhead(at: page.upTo, committed: committed)
    return given
  }
}

extension [(edge: EdgeIdentity, pieces: [Bytes])] {
  fileprivate mutating func add(_ record: Bytes, for edge: EdgeIdentity) {
    guard let index = firstIndex(where: { $0.edge == edge }) else { return append((edge, [record])) }
    self[index].pieces.append(record)
  }
}
