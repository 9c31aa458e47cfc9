public import Core
public import FeatureKit
internal import ShardAPI

/// Decodes a snapshot from pieces of any size. Invalid data throws an error.
public struct SnapshotDecoder: ~Copyable {
  private var state: ShardState
  private let skipsFeatures: Bool
  private var featureItems = 0
  private var pending = ByteBuffer()
  /// Those of the next deleted topic.
  private var digests: [UInt64] = []
  private var hasHeader = false
  private var hasEnded = false

  /// The tables must be empty. Without any, the data of features is skipped, and the state is only good for reading
  /// messages.
  public init(tables: FeatureTables?) {
    state = ShardState(tables: tables ?? FeatureTables())
    skipsFeatures = tables == nil
  }

  public mutating func feed(_ bytes: UnsafeRawBufferPointer) throws(ShardStateError) {
    if pending.isEmpty {
      let used = try readItems(bytes.bytes)
      if used < bytes.count { pending.append(bytes.slice(used..<bytes.count)) }
      return
    }
    // Moved out, because `readItems` changes the decoder while it reads the buffer.
    var whole = exchange(&pending, with: ByteBuffer())
    whole.append(bytes)
    let used = try readItems(whole.bytes)
    whole.removeFirst(used)
    pending = whole
  }

  public consuming func finish() throws(ShardStateError) -> ShardState {
    guard hasEnded, pending.isEmpty else { throw .malformedSnapshot("unexpected end of data") }
    return state
  }

  /// Decodes complete items. Returns the number of bytes that they use.
  private mutating func readItems(_ bytes: RawSpan) throws(ShardStateError) -> Int {
    var at = 0
    while bytes.byteCount - at >= SnapshotFormat.itemHeaderSize {
      let number = bytes.byte(at: at)
      let length = Int(bytes.littleEndian(UInt32.self, at: at + 1))
      guard length <= SnapshotFormat.maximumItemLength else {
        throw .malformedSnapshot("item too long: \(length) bytes")
      }
      guard bytes.byteCount - at - SnapshotFormat.itemHeaderSize >= length else { return at }
      guard !hasEnded else { throw .malformedSnapshot("data after the end") }
      guard let tag = SnapshotFormat.Tag(rawValue: number) else {
        guard hasHeader, number >= SnapshotFormat.firstOptionalTag else {
          throw .malformedSnapshot("unknown kind of item: \(number)")
        }
        at += SnapshotFormat.itemHeaderSize + length
        continue
      }
      guard hasHeader || tag == .header else { throw .malformedSnapshot("missing header") }
      let start = at + SnapshotFormat.itemHeaderSize
      var reader = FieldReader<FormatError>(bytes.extracting(start..<start + length))
      do {
        try readItem(tag, &reader)
      } catch let error as ShardStateError {
        throw error
      } catch let error as FormatError {
        throw .malformedSnapshot(error.reason)
      } catch {
        throw .malformedSnapshot("\(error)")
      }
      guard reader.isAtEnd else { throw .malformedSnapshot("unexpected data at the end of an item") }
      at = start + length
    }
    return at
  }

  private mutating func readItem(_ tag: SnapshotFormat.Tag, _ reader: inout FieldReader<FormatError>) throws {
    switch tag {
    case .header:
      let version = try reader.u16()
      guard version == SnapshotFormat.version else { throw ShardStateError.unknownSnapshotVersion(version) }
      guard !hasHeader else { throw ShardStateError.malformedSnapshot("duplicate header") }
      hasHeader = true
      state.applied = Offset(try reader.u64())
      state.hiddenChanges = HiddenChanges(knownAfter: state.applied)
      state.time = try reader.time()
      state.messages = try reader.u64()
      let sweeps = try reader.u64()
      state.forgottenUpTo = Offset(try reader.u64())
      state.visibility.goneUpTo = Offset(try reader.u64())
      state.visibility.hiddenUpTo = Offset(try reader.u64())
      state.limit(to: try ShardMemory(decoding: reader.copiedField()))
      for _ in 0..<sweeps { try readSweep(&reader) }
    case .nonMessages:
      let knownAfter = Offset(try reader.u64())
      let count = Int(try reader.u32())
      guard count < NonMessageEntries.keptRuns * 2 else {
        throw ShardStateError.malformedSnapshot("too many runs of non-message entries: \(count)")
      }
      var runs: [NonMessageEntries.Run] = []
      for _ in 0..<count {
        runs.append(NonMessageEntries.Run(first: Offset(try reader.u64()), last: Offset(try reader.u64())))
      }
      guard runs.last.map({ $0.last <= state.applied }) ?? (knownAfter <= state.applied),
        let plain = NonMessageEntries(runs: runs, knownAfter: knownAfter)
      else {
        throw ShardStateError.malformedSnapshot("runs of non-message entries out of order")
      }
      state.nonMessages = plain
    case .topic:
      try readTopic(&reader)
    case .settings:
      state.settings = try ClusterSettings(decoding: reader.copiedField())
    case .half:
      let shard = ShardID(try reader.u16())
      let map = try ShardMap(decoding: reader.copiedField())
      guard shard.index < map.count, map.lastSharedOffset(of: shard) <= state.applied else {
        throw ShardStateError.malformedSnapshot("invalid split")
      }
      state.visibility.keep(ShardHalf(shard, in: map), upTo: map.lastSharedOffset(of: shard))
    case .closed:
      let topic = try reader.copiedField()
      guard topic.withUnsafeBytes({ state.topics.restoreClosed($0) }) else {
        throw ShardStateError.malformedSnapshot("invalid closed topic")
      }
    case .owned:
      let topic = try reader.copiedField()
      let run = OwnedBytes.Run(
        account: try reader.copiedField(), last: Offset(try reader.u64()), bytes: Int(clamping: try reader.u64()))
      guard
        run.bytes < Int.max / 2 - run.account.withUnsafeBytes({ state.topics.ownedBytes.total(of: $0, expired: .zero) })
      else {
        throw ShardStateError.malformedSnapshot("invalid bytes of an owner")
      }
      topic.withUnsafeBytes { state.topics.ownedBytes.runs.restore(run, of: $0) }
    case .ownedSums:
      let account = try reader.copiedField()
      var sums: [OwnedBytes.Sum] = []
      while !reader.isAtEnd {
        sums.append(OwnedBytes.Sum(last: Offset(try reader.u64()), bytes: Int(clamping: try reader.u64())))
      }
      guard account.withUnsafeBytes({ state.topics.ownedBytes.sums.restore(sums, of: $0) }) else {
        throw ShardStateError.malformedSnapshot("invalid bytes of an owner")
      }
    case .start:
      let topic = try reader.copiedField()
      let start = Offset(try reader.u64())
      guard start > .zero, topic.withUnsafeBytes({ state.visibility.raiseStart(of: $0, to: start) }) == .zero else {
        throw ShardStateError.malformedSnapshot("invalid start of a topic")
      }
    case .incomplete:
      state.visibility.requests = try IncompleteRequests(&reader, applied: state.applied)
    case .expiry:
      state.expiry = try Expiry(decoding: Bytes(copying: reader.bytes.extracting(try reader.skip(reader.remaining))))
    case .digests:
      while !reader.isAtEnd { digests.append(try reader.u64()) }
    case .deleted:
      let name = try reader.copiedField()
      let entry = DeletedTopics.Entry(
        last: Offset(try reader.u64()), cause: Offset(try reader.u64()), disguisedName: name, digests: digests)
      digests = []
      state.visibility.deletedTopics.add(entry)
    case .ended:
      state.forgottenTopics.unknownUpTo = Offset(try reader.u64())
      while !reader.isAtEnd {
        state.forgottenTopics.add(ForgottenTopics.Entry(hash: try reader.u64(), last: Offset(try reader.u64())))
      }
    case .gapMarks:
      state.gapMarks.forgottenUpTo = Offset(try reader.u64())
      while !reader.isAtEnd {
        let offset = Offset(try reader.u64())
        state.gapMarks.add(GapMarks.Entry(offset: offset, disguisedFilter: try Filter(reader.copiedField())))
      }
    case .removal:
      guard let removal = MessageRemoval(offset: Offset(try reader.u64()), previous: Offset(try reader.u64())),
        state.visibility.add(removal)
      else { throw ShardStateError.malformedSnapshot("invalid removal") }
    case .lease:
      let topic = try reader.copiedField()
      var entry = LeaseTable.Entry(lease: Lease(milliseconds: try reader.u32()), renewed: try reader.time())
      if !reader.isAtEnd { entry.creator = try reader.copiedField() }
      guard topic.withUnsafeBytes({ Topic.validationError($0.bytes) == nil && state.restore(entry, of: $0) }) else {
        throw ShardStateError.malformedSnapshot("invalid lease")
      }
    case .deposit:
      let owner = try reader.copiedField()
      let bytes = try reader.u32()
      let offset = Offset(try reader.u64())
      guard bytes > 0 else { throw ShardStateError.malformedSnapshot("empty deposit") }
      owner.withUnsafeBytes { state.topics.accounts.deposit(bytes, of: $0, at: offset) }
    case .deletions:
      let waiting = Deletions.Waiting(
        first: Offset(try reader.u64()), last: Offset(try reader.u64()), bytes: try reader.u64(),
        since: try reader.time())
      let first = Offset(try reader.u64())
      let last = Offset(try reader.u64())
      guard waiting.first <= waiting.last, first <= last, max(waiting.last, last) <= state.applied else {
        throw ShardStateError.malformedSnapshot("invalid deletions")
      }
      if waiting.last > .zero { state.deletions.waiting = waiting }
      if last > .zero { state.deletions.erasable = first...last }
      state.deletions.commands = try reader.u64()
      state.recentDeletions = RecentDeletions(knownAfter: max(waiting.last, last))
    case .key:
      let name = try reader.longField()
      let use = IdempotencyKeys.Use(offset: Offset(try reader.u64()), time: try reader.time())
      name.withUnsafeBytes { state.keys.publishers.add($0, use) }
    case .retryKeys:
      let edge = try reader.u64()
      let number = try reader.u64()
      let use = IdempotencyKeys.Use(offset: Offset(try reader.u64()), time: try reader.time())
      guard let run = RetryKeys.Run(number, use, members: try reader.u64()) else {
        throw ShardStateError.malformedSnapshot("invalid keys of an edge")
      }
      state.keys.edges.restore(run, of: edge)
    case .forgotten:
      state.keys.edges.note(
        RetryKeys.Forgotten(edge: try reader.u64(), number: try reader.u64(), time: try reader.time()))
    case .feature:
      let feature = FeatureTag(try reader.u8())
      let item = try reader.skip(reader.remaining)
      featureItems += 1
      if skipsFeatures { return }
      guard let index = state.tables.index(of: feature) else { throw ShardStateError.unknownFeature(feature) }
      guard try reader.bytes.extracting(item).withUnsafeBytes({ try state.tables[index].restore(encoded: $0) }) else {
        throw ShardStateError.malformedSnapshot("duplicate or invalid item of feature \(feature.value)")
      }
    case .end:
      let topics = try reader.u64()
      let keys = try reader.u64()
      let items = try reader.u64()
      guard topics == state.topics.count, keys == state.keys.count, items == featureItems else {
        throw ShardStateError.malformedSnapshot("wrong number of topics, keys or items of features")
      }
      // A restore writes no table of the topics that it has forgotten.
      if state.forgottenTopics.buckets.isEmpty {
        state.forgottenTopics.unknownUpTo = max(state.forgottenUpTo, state.visibility.deletedTopics.newest)
      }
      hasEnded = true
    }
  }

  private mutating func readSweep(_ reader: inout FieldReader<FormatError>) throws {
    let invalid = ShardStateError.malformedSnapshot("invalid progress of a command")
    guard let part = Sweep.Part(rawValue: try reader.u8()) else { throw invalid }
    let sweep = Sweep(
      part: part, offset: Offset(try reader.u64()), bytes: try reader.u64(), remaining: Int(clamping: try reader.u64()))
    guard part != .names || sweep.offset <= state.applied else { throw invalid }
    if part == .names { state.hiding = sweep } else { state.forgetting = sweep }
  }

  private mutating func readTopic(_ reader: inout FieldReader<FormatError>) throws {
    let topic = try reader.field()
    let creator = try reader.copiedField()
    let newest = Offset(try reader.u64())
    let floor = Offset(try reader.u64())
    let count = try reader.u32()
    let bytes = try reader.u64()
    let time = try reader.time()
    var retained: Bytes?
    if !reader.isAtEnd {
      let record = Bytes(copying: reader.bytes.extracting(try reader.skip(reader.remaining)))
      let isMessage = record.withBytes { memory in
        guard EntryCheck(memory) == .valid(length: memory.byteCount), let header = EntryHeader(memory) else {
          return false
        }
        return header.kind == .record
      }
      guard isMessage else { throw ShardStateError.malformedSnapshot("invalid current value") }
      retained = record
    }
    var head = TopicHeads.Head(newest: newest, time: time, count: count, bytes: bytes)
    head.floor = floor
    let isNew = reader.bytes.extracting(topic).withUnsafeBytes { name in
      state.topics.restore(name, head, creator: creator, retained: retained)
    }
    guard isNew else { throw ShardStateError.malformedSnapshot("duplicate topic") }
  }
}

extension ShardState {
  /// Decodes a complete snapshot. See `SnapshotDecoder.init`.
  public init(snapshot: Bytes, tables: FeatureTables?) throws(ShardStateError) {
    var decoder = SnapshotDecoder(tables: tables)
    let failure: ShardStateError? = snapshot.withUnsafeBytes { bytes in
      do throws(ShardStateError) {
        try decoder.feed(bytes)
        return nil
      } catch { return error }
    }
    if let failure { throw failure }
    self = try decoder.finish()
  }
}
