import Core
import Raft

/// The disk of one replica: the durable content, the content that the process reads, and the pending operations between
/// them.
struct TestDisk {
  struct Entry {
    var term: Term
    var bytes: Bytes
    /// A hash of this entry and all entries before it.
    var chain: UInt64
  }

  struct Contents {
    var hardState = HardState()
    var base = LogPosition.zero
    var baseChain: UInt64 = 0
    /// The membership at `base`.
    var membership: Membership
    var entries: [Entry] = []
    var snapshot: SnapshotMark?

    var last: Offset { Offset(base.offset.value + UInt64(entries.count)) }

    func entry(_ offset: Offset) -> Entry? {
      let index = Int(offset.value) - Int(base.offset.value) - 1
      return index >= 0 && index < entries.count ? entries[index] : nil
    }

    func chain(_ offset: Offset) -> UInt64? { offset == base.offset ? baseChain : entry(offset)?.chain }

    mutating func keep(below cut: Offset) {
      let kept = Int(cut.value) - Int(base.offset.value) - 1
      if kept < entries.count { entries.removeLast(entries.count - max(0, kept)) }
    }

    /// Applies a write. `limit` is the number of entries after which the write was torn.
    mutating func apply(_ write: LogWrite, limit: Int = .max) {
      if let cut = write.truncateFrom { keep(below: cut) }
      write.entries.withUnsafeBytes { memory in
        var at = 0
        var count = 0
        for entry in RecordSequence(trusting: memory) where count < limit {
          let length = entry.length
          let chain = StableHash.mixed(chain(last) ?? 0, UInt64(entry.checksum) << 32 | entry.offset.value)
          entries.append(Entry(term: entry.term, bytes: write.entries.slice(at..<at + length), chain: chain))
          at += length
          count += 1
        }
      }
    }

    mutating func install(_ mark: SnapshotMark, baseChain: UInt64) {
      entries = []
      base = mark.base
      self.baseChain = baseChain
      membership = mark.membership
      snapshot = mark
    }
  }

  enum Operation {
    case hardState(HardState)
    case write(LogWrite)
    case install(SnapshotMark, baseChain: UInt64)
    /// Makes the writes of an earlier process durable.
    case sync
  }

  var synced: Contents
  var cached: Contents
  /// The unsynced content that an earlier process left.
  var opened: Contents?
  /// The last entry of the log when the process started.
  var openedLast = Offset.zero
  /// The pending operations in order. The term and vote have their own queue.
  var logQueue: [Operation] = []
  var hardStateQueue: [HardState] = []

  init(membership: Membership) {
    synced = Contents(membership: membership)
    cached = synced
  }

  var isIdle: Bool { logQueue.isEmpty && hardStateQueue.isEmpty }

  mutating func request(_ operation: Operation) {
    switch operation {
    case .hardState(let state):
      cached.hardState = state
      hardStateQueue.append(state)
    case .write(let write):
      cached.apply(write)
      logQueue.append(operation)
    case .install(let mark, let chain):
      cached.install(mark, baseChain: chain)
      logQueue.append(operation)
    case .sync:
      logQueue.append(operation)
    }
  }

  mutating func completeHardState() -> HardState? {
    guard !hardStateQueue.isEmpty else { return nil }
    synced.hardState = hardStateQueue.removeFirst()
    return synced.hardState
  }

  mutating func completeLog() -> Operation? {
    guard !logQueue.isEmpty else { return nil }
    let operation = logQueue.removeFirst()
    execute(operation)
    return operation
  }

  private mutating func execute(_ operation: Operation, limit: Int = .max) {
    switch operation {
    case .write(let write): synced.apply(write, limit: limit)
    case .install(let mark, let chain): synced.install(mark, baseChain: chain)
    case .sync:
      let hardState = synced.hardState
      synced = opened ?? synced
      synced.hardState = hardState
      opened = nil
    case .hardState: break
    }
  }

  /// Stores a snapshot and trims the log. The syncs for this are not simulated.
  mutating func keepSnapshot(_ mark: SnapshotMark) {
    for path in [\TestDisk.synced, \TestDisk.cached] {
      self[keyPath: path].snapshot = mark
      let from = self[keyPath: path]
      guard mark.base.offset > from.base.offset, let chain = from.chain(mark.base.offset) else { continue }
      self[keyPath: path].entries.removeFirst(Int(mark.base.offset.value - from.base.offset.value))
      self[keyPath: path].base = mark.base
      self[keyPath: path].baseChain = chain
      self[keyPath: path].membership = mark.membership
    }
  }

  /// Cuts the power. A random first part of the pending operations is completed, and the rest is lost.
  mutating func losePower(_ random: inout SeededGenerator) {
    if case .sync? = logQueue.first {
      // It is unknown which pages of the earlier process were written. Assume none.
    } else {
      for operation in logQueue.prefix(random.below(logQueue.count + 1)) {
        if case .sync = operation { break }
        execute(operation, limit: random.below(3) == 0 ? random.below(3) : .max)
        if case .write(let write) = operation, synced.last < write.last { break }
      }
    }
    for state in hardStateQueue.prefix(random.below(hardStateQueue.count + 1)) { synced.hardState = state }
    logQueue = []
    hardStateQueue = []
    opened = nil
    cached = synced
    openedLast = cached.last
  }

  /// Cuts the power, and all pending operations are lost.
  mutating func loseEverythingUnsynced() {
    logQueue = []
    hardStateQueue = []
    opened = nil
    cached = synced
    openedLast = cached.last
  }

  /// Kills the process. Its writes stay in the page cache and can be read, whether they are durable or not.
  mutating func loseProcess() {
    // Opening makes an installed snapshot durable before using it.
    if logQueue.contains(where: { if case .install = $0 { true } else { false } }) {
      while completeLog() != nil {}
    }
    opened = logQueue.isEmpty ? nil : cached
    logQueue = logQueue.isEmpty ? [] : [.sync]
    openedLast = cached.last
    hardStateQueue = []
    // The file is replaced by renaming it. The old and the new one are complete, and opening makes the result durable.
    synced.hardState = cached.hardState
  }

  /// Returns the membership at `offset`.
  func membership(at offset: Offset) -> Membership {
    var found = cached.membership
    for entry in cached.entries {
      entry.bytes.withUnsafeBytes { memory in
        let view = RecordView(trusting: memory.baseAddress!)
        if view.kind == .membership, view.offset <= offset { found = Membership(decoding: view.body.bytes)! }
      }
    }
    return found
  }

  /// The offset up to which the readable log is also durable.
  var durable: Offset {
    guard opened != nil else { return cached.last }
    guard synced.base == cached.base else { return cached.base.offset }
    var count = 0
    while count < min(synced.entries.count, cached.entries.count),
      synced.entries[count].chain == cached.entries[count].chain
    { count += 1 }
    return Offset(cached.base.offset.value + UInt64(count))
  }

  func summary() -> LogSummary {
    var summary = LogSummary(base: cached.base, membership: cached.membership)
    for entry in cached.entries { summary.add(entry.bytes) }
    summary.durable = durable
    if let snapshot = cached.snapshot {
      summary.snapshot = snapshot.state
      summary.committed = snapshot.state
    }
    return summary
  }
}

extension StableHash {
  /// Returns the next hash of a chain.
  static func mixed(_ a: UInt64, _ b: UInt64) -> UInt64 {
    var z = a &+ 0x9e37_79b9_7f4a_7c15 &+ (b &* 0xbf58_476d_1ce4_e5b9)
    z = (z ^ (z >> 30)) &* 0x94d0_49bb_1331_11eb
    return z ^ (z >> 29)
  }
}
