public import Core
public import FeatureKit
internal import ShardAPI

/// What a shard stores for each topic: the newest offset and its time, the number, size and rate of its messages, the
/// current value, and whether it is closed.
public struct TopicHeads {
  public struct Head {
    public internal(set) var newest: Offset
    /// Records up to this offset belong to an earlier topic with the same name, or expired under an earlier retention
    /// rule.
    var floor = Offset.zero
    var time: WallTime
    /// The size of all its records, including those that retention has deleted.
    var bytes: UInt64
    /// The number of messages, and in the highest bit whether the topic is closed.
    private var bits: UInt32
    /// The index in `retained` plus one, or 0 if there is no current value.
    var retained: UInt32 = 0
    /// The owner of the first record, who pays for the topic's memory.
    fileprivate var creator: OwnerAccounts.Number = 0
    /// The number of messages in the period that contains `time`, and in the period before. Snapshots leave them out.
    private var recent: (current: UInt32, previous: UInt32) = (0, 0)

    /// A period is 8,192 ms, so that a shift finds it.
    private static var periodBits: Int64 { 13 }
    private static let closedBit: UInt32 = 1 << 31
    static let maximumCount = closedBit - 1

    init(newest: Offset, time: WallTime, count: UInt32, bytes: UInt64) {
      self.newest = newest
      self.time = time
      self.bytes = bytes
      bits = min(count, Head.maximumCount)
    }

    /// Stays at the maximum instead of overflowing.
    public var count: UInt32 { bits & Head.maximumCount }
    public var isClosed: Bool { bits & Head.closedBit != 0 }

    mutating func add(_ record: RecordView) {
      newest = record.offset
      advance(to: record.time)
      recent.current &+= 1
      bytes &+= UInt64(record.length)
      if count < Head.maximumCount { bits += 1 }
    }

    @inline(__always) private mutating func advance(to now: WallTime) {
      let periods = now.milliseconds &>> Head.periodBits &- time.milliseconds &>> Head.periodBits
      if periods > 0 { recent = (0, periods == 1 ? recent.current : 0) }
      time = now
    }

    /// Thousandths of a message per second, in this period and the one before.
    func rate(at now: WallTime) -> UInt64 {
      var head = self
      head.advance(to: now)
      let period: Int64 = 1 << Head.periodBits
      return (UInt64(head.recent.current) + UInt64(head.recent.previous)) * 1_000_000
        / UInt64(period + now.milliseconds & (period - 1))
    }

    mutating func add(_ parts: IncompleteRequests.Parts, at now: WallTime) {
      advance(to: now)
      recent.current &+= UInt32(truncatingIfNeeded: parts.count)
      bytes &+= parts.bytes
      bits += UInt32(min(parts.count, UInt64(Head.maximumCount - count)))
    }

    mutating func close() { bits |= Head.closedBit }
  }

  private var table = PagedTable<Head>()
  /// The signature of each topic, in the order of `table`.
  private(set) var signatures = PagedArray<TopicSignature>()
  private var byPrefix = TopicsByPrefix()
  /// Changes whenever topics get other indices.
  private(set) var moves: UInt64 = 0
  /// The retained messages, as complete records. An empty element marks a free index.
  private var retained = PagedArray<Bytes>()
  private var freeRetained: [UInt32] = []
  public private(set) var retainedBytes = 0
  /// It follows from the owners of topics, current values, leases and deposits, so a snapshot need not store it.
  var accounts = OwnerAccounts()
  /// Empty unless the shard limits the bytes of owners.
  var ownedBytes = OwnedBytes()
  /// The number of current values with a time to live, and the index in `retained` that was examined last for an
  /// expired one.
  private var expiringCount = 0
  private var expiryIndex = 0
  /// The size of all names.
  private(set) var nameBytes = 0
  /// The number of closed topics.
  private(set) var closedCount = 0

  public init() {}

  /// What a topic counts. This is about twice what it needs, because its page is copied if it changes during a snapshot.
  static func memory(ofTopic name: UnsafeRawBufferPointer) -> Int { 192 + 2 * name.count }
  static func memory(ofValue length: Int) -> Int { 96 + length }

  func creator(of head: Head) -> Bytes { accounts.owner(of: head.creator) }

  public var count: Int { table.count }
  public var retainedCount: Int { retained.count - freeRetained.count }

  /// The newest offset of the topic, or 0 if it has none. O(1).
  public func newest(_ topic: UnsafeRawBufferPointer) -> Offset {
    guard let index = table.index(of: topic) else { return .zero }
    return table[at: index].newest
  }

  public func head(_ topic: UnsafeRawBufferPointer) -> Head? { table[topic] }
  public func head(at index: Int) -> Head { table[at: index] }
  public func withTopic<R>(at index: Int, _ body: (UnsafeRawBufferPointer) -> R) -> R { table.withKey(at: index, body) }

  public func index(of topic: UnsafeRawBufferPointer) -> Int? { table.index(of: topic) }

  public func summary(at index: Int, _ now: WallTime) -> TopicSummary {
    let head = table[at: index]
    var summary = TopicSummary()
    summary.topics = 1
    summary.messages = UInt64(head.count)
    summary.bytes = head.bytes
    summary.rate = head.rate(at: now)
    summary.updated = head.time
    summary.isClosed = head.isClosed
    summary.hasValue =
      head.retained != 0 && (expiringCount == 0 || !retained[Int(head.retained) - 1].recordView.isExpired(at: now))
    return summary
  }

  /// The current value of the topic, even if it has expired.
  public func retainedValue(_ topic: UnsafeRawBufferPointer) -> Bytes? {
    guard let index = table.index(of: topic) else { return nil }
    return retainedValue(at: index)
  }

  public func retainedValue(at index: Int) -> Bytes? {
    let number = table[at: index].retained
    return number == 0 ? nil : retained[Int(number) - 1]
  }

  /// Whether nothing more can be published to the topic.
  public func isClosed(_ topic: UnsafeRawBufferPointer) -> Bool { closedCount > 0 && table[topic]?.isClosed == true }

  /// Whether the filter names a single topic, and this topic is closed.
  public func isClosed(_ filter: Filter) -> Bool {
    closedCount > 0 && !filter.hasWildcard && filter.bytes.withUnsafeBytes { isClosed($0) }
  }

  public func areClosed(_ filters: [Filter]) -> Bool { closedCount > 0 && filters.allSatisfy { isClosed($0) } }

  /// The first record that has closed one of these topics without becoming its current value. Nil unless all of them
  /// are closed.
  public func firstEnding(of filters: [Filter], after offset: Offset) -> Offset? {
    guard areClosed(filters) else { return nil }
    let endings = filters.compactMap { filter in
      filter.bytes.withUnsafeBytes { topic -> Offset? in
        let ending = newest(topic)
        return ending > offset && retainedValue(topic)?.recordView.offset != ending ? ending : nil
      }
    }
    return endings.min()
  }

  @inline(always) mutating func apply(_ record: RecordView) {
    let index = insertTopic(of: record)
    table[at: index].add(record)
    let flags = record.flags
    if flags.isDisjoint(with: [.retain, .clear, .close]) { return }
    if flags.contains(.close) { close(at: index) }
    if flags.contains(.clear) {
      dropRetained(at: index)
    } else if flags.contains(.retain) {
      // Copied, so that one small value does not keep a whole batch in memory.
      setRetained(Bytes(copying: record.encoded), at: index)
    }
  }

  /// Counts the other messages of the request that ends with this record, which is applied next.
  mutating func add(_ parts: IncompleteRequests.Parts, before record: RecordView) {
    let index = insertTopic(of: record, first: parts.offsets.lowerBound)
    table[at: index].add(parts, at: record.time)
  }

  /// Returns the index of the topic of a record that is applied next. A new topic belongs to `creator`, or else to the
  /// owner of the record.
  @inline(__always) mutating func insertTopic(
    of record: RecordView, first: Offset? = nil, creator: UnsafeRawBufferPointer? = nil
  ) -> Int {
    let (index, isNew) = table.insert(record.topic, default: Head(newest: .zero, time: record.time, count: 0, bytes: 0))
    guard isNew else { return index }
    table[at: index].floor = Offset((first ?? record.offset).value - 1)
    register(record.topic, at: index, creator: creator ?? record.owner)
    return index
  }

  /// The topic stays, but a message of it is removed. That may be the last trace of the user who has created the topic.
  mutating func hideCreator(of topic: UnsafeRawBufferPointer) {
    guard let index = table.index(of: topic) else { return }
    let (number, bytes) = (table[at: index].creator, Self.memory(ofTopic: topic))
    let pseudonym = accounts.owner(of: number).withUnsafeBytes { OwnerAccounts.pseudonym(of: $0) }
    let hidden = pseudonym.withUnsafeBytes { accounts.charge(bytes, to: $0) }
    table[at: index].creator = hidden
    accounts.release(bytes, from: number)
  }

  mutating func setFloor(at index: Int, to floor: Offset) { table[at: index].floor = floor }

  private mutating func register(_ topic: UnsafeRawBufferPointer, at index: Int, creator: UnsafeRawBufferPointer) {
    signatures.append(TopicSignature(topic))
    byPrefix.insert(topic, at: index)
    nameBytes += topic.count
    table[at: index].creator = accounts.charge(Self.memory(ofTopic: topic), to: creator)
  }

  /// The last topic moves to the index of the removed one.
  private mutating func remove(_ topic: UnsafeRawBufferPointer, at index: Int) {
    let head = table.remove(at: index)
    signatures.removeUnordered(at: index)
    byPrefix.remove(topic, at: index)
    moves += 1
    if index < table.count {
      table.key(at: index).withUnsafeBytes { moved in
        byPrefix.remove(moved, at: table.count)
        byPrefix.insert(moved, at: index)
      }
    }
    release(topic, head)
  }

  /// Stops counting a topic that was removed, and frees its current value.
  private mutating func release(_ topic: UnsafeRawBufferPointer, _ head: Head) {
    releaseValue(head.retained)
    if head.isClosed { closedCount -= 1 }
    nameBytes -= topic.count
    accounts.release(Self.memory(ofTopic: topic), from: head.creator)
    ownedBytes.runs.release(topic, before: Offset(.max))
  }

  /// Removes a topic whose messages were deleted.
  mutating func delete(_ topic: UnsafeRawBufferPointer) {
    if let index = table.index(of: topic) { remove(topic, at: index) }
  }

  mutating func keep(_ half: ShardHalf) {
    var kept = table
    kept.keep(half) { release($0, $1) }
    table = kept
    signatures = PagedArray()
    byPrefix = TopicsByPrefix()
    moves += 1
    for index in 0..<kept.count {
      kept.withKey(at: index) { topic in
        signatures.append(TopicSignature(topic))
        byPrefix.insert(topic, at: index)
      }
    }
  }

  /// Afterwards, topics can only be read by their indices.
  mutating func dropLookups() {
    table.dropLookup()
    byPrefix = TopicsByPrefix()
  }

  mutating func dropValue(of topic: UnsafeRawBufferPointer) {
    if let index = table.index(of: topic) { dropRetained(at: index) }
  }

  /// Restores a topic from a snapshot. Returns false if the topic exists already.
  mutating func restore(_ topic: UnsafeRawBufferPointer, _ head: Head, creator: Bytes, retained: Bytes?) -> Bool {
    let (index, inserted) = table.insert(topic, default: head)
    if inserted { creator.withUnsafeBytes { register(topic, at: index, creator: $0) } }
    if let retained { setRetained(retained, at: index) }
    return inserted
  }

  /// Closes a topic of a snapshot. Returns false if the topic does not exist or is closed already.
  mutating func restoreClosed(_ topic: UnsafeRawBufferPointer) -> Bool {
    guard let index = table.index(of: topic), !table[at: index].isClosed else { return false }
    close(at: index)
    return true
  }

  private mutating func close(at index: Int) {
    if !table[at: index].isClosed { closedCount += 1 }
    table[at: index].close()
  }

  private mutating func setRetained(_ record: Bytes, at index: Int) {
    dropRetained(at: index)
    retainedBytes += record.count
    withExtendedLifetime(record) {
      _ = accounts.charge(Self.memory(ofValue: record.count), to: record.recordView.owner)
    }
    if record.recordView.timeToLiveMilliseconds > 0 { expiringCount += 1 }
    if let free = freeRetained.popLast() {
      retained[Int(free)] = record
      table[at: index].retained = free + 1
    } else {
      retained.append(record)
      table[at: index].retained = UInt32(retained.count)
    }
  }

  private mutating func dropRetained(at index: Int) {
    releaseValue(exchange(&table[at: index].retained, with: 0))
  }

  private mutating func releaseValue(_ number: UInt32) {
    guard number != 0 else { return }
    let record = exchange(&retained[Int(number) - 1], with: Bytes())
    retainedBytes -= record.count
    withExtendedLifetime(record) {
      accounts.release(Self.memory(ofValue: record.count), of: record.recordView.owner)
      if record.recordView.timeToLiveMilliseconds > 0 { expiringCount -= 1 }
    }
    freeRetained.append(number - 1)
  }

  /// Whether one of the next `limit` current values has expired. Each call continues where the last one stopped.
  mutating func findsExpiredValue(at now: WallTime, examining limit: Int) -> Bool {
    guard expiringCount > 0 else { return false }
    for _ in 0..<min(limit, retained.count) {
      expiryIndex = (expiryIndex + 1) % retained.count
      if !retained[expiryIndex].isEmpty, retained[expiryIndex].recordView.isExpired(at: now) { return true }
    }
    return false
  }

  /// Removes the topic's current value if it has expired at `now`, and the topic if it has neither a message at or after
  /// `first` nor a current value. Returns whether it has removed anything.
  mutating func forget(
    at index: Int, before first: Offset, _ now: WallTime, onRemoval: (UnsafeRawBufferPointer, Head) -> Void
  ) -> Bool {
    let number = Int(table[at: index].retained)
    let hasExpired = expiringCount > 0 && number > 0 && retained[number - 1].recordView.isExpired(at: now)
    if hasExpired { dropRetained(at: index) }
    let head = table[at: index]
    guard head.newest < first, head.retained == 0 else {
      if !ownedBytes.runs.byTopic.isEmpty { table.withKey(at: index) { ownedBytes.runs.release($0, before: first) } }
      return hasExpired
    }
    table.key(at: index).withUnsafeBytes { topic in
      onRemoval(topic, head)
      remove(topic, at: index)
    }
    return true
  }
}

extension Filter {
  /// Whether this is `#`, which matches every topic of a shard except the internal `$tidings/cluster` in shard 0.
  var isEverything: Bool { description == "#" }
}

extension TopicHeads {
  /// The maximum number of candidates. Finding and sorting more would make a turn too long, and with so many matches, a
  /// scan of all signatures adds little.
  static let mostCandidates = 1 << 13

  /// The indices of the topics that these filters may match, in ascending order; nil if they are too many. An index can
  /// be repeated.
  func candidates(for filters: [Filter]) -> [Int]? {
    guard filters.count <= Self.mostCandidates else { return nil }
    var indices: [Int] = []
    for filter in filters {
      let fits = filter.bytes.withUnsafeBytes { name in
        if filter.hasWildcard { return byPrefix.appendIndices(under: name, to: &indices, limit: Self.mostCandidates) }
        if let index = table.index(of: name) { indices.append(index) }
        return true
      }
      guard fits else { return nil }
    }
    // Sorting most of the topics would cost more than passing the others.
    return indices.count <= count / 4 ? indices.sorted() : nil
  }

  /// The two searches below run within one turn, and their callers can do without an answer. So they give up after this
  /// much work, instead of stalling the event loop of a shard with millions of topics.
  private static let stepsPerGuess = 1 << 17

  /// Whether the filters match every topic. Also false if that is too much work to find out.
  func areAllMatched(by filters: [Filter]) -> Bool {
    if filters.contains(where: \.isEverything) { return true }
    var set = FilterSet(filters)
    return (0..<table.count).allSatisfy { index in
      set.steps < Self.stepsPerGuess && table.withKey(at: index) { set.matches($0) }
    }
  }

  /// The newest offset of every topic that matches `filters` and has messages after `offset`, the highest first. Nil if
  /// there are more than `most` such topics, or if it is too much work to find them.
  public func newest(matching filters: [Filter], after offset: Offset, atMost most: Int) -> [Offset]? {
    var search = TopicSearch(for: .heads(atMost: most), matching: filters, after: offset)
    let isComplete = search.advance(in: self, by: Self.stepsPerGuess)
    return isComplete && !search.hasMore && search.page.items.count <= most ? search.heads : nil
  }

  /// The current values that match any of `filters` and have not expired at `now`, in order of offset. Not for a node,
  /// which works in steps.
  public func currentValues(matching filters: [Filter], at now: WallTime) -> [Bytes] {
    var search = TopicSearch(for: .values(at: now, maximumBytes: .max), matching: filters)
    _ = search.advance(in: self)
    return search.values
  }
}

extension Bytes {
  /// The record in these bytes. Valid only as long as the bytes exist.
  var recordView: RecordView { RecordView(trusting: readPointer) }
}

extension TopicHeads: StateTable {
  /// The owners are charged for the topics and the current values.
  var memory: Int { accounts.total + accounts.memory + ownedBytes.memory }
}
