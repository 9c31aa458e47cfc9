internal import Core
internal import Journal

/// Builds the topic index one step at a time. Each step reads a part of the log, which another thread sorts.
///
/// The index only speeds up reads, so after a failed step the segment is simply tried again later. Reporting damage is
/// left to `DiskCheck` and to the readers.
final class Indexer {
  /// A damaged segment or a full disk would otherwise cause the same work again and again.
  private static var pauseAfterFailure: TimeSpan { .seconds(30) }

  private enum Progress {
    case idle
    case reading(IndexingStep, ReadTicket)
    case computing(Computation<IndexingStep.Result>)
  }

  private let store: ReplicaStore
  private let settings: ReplicaSettings
  private let hasher: TopicHasher
  private var progress = Progress.idle
  /// Until when each segment waits. For lookups only.
  private var pauses: [JournalFileName: Instant] = [:]
  /// About how much the step in progress works on; 0 without one.
  private(set) var bytesInProgress = 0

  init(_ settings: ReplicaSettings, _ store: ReplicaStore, seed: UInt64) {
    self.settings = settings
    self.store = store
    // The seed is stored with the index, and must not reveal the replica's other random numbers.
    hasher = TopicHasher(
      seed: withUnsafeBytes(of: seed.littleEndian) { StableHash.of($0) }, mask: settings.topicHashMask)
  }

  /// Whether a segment waits after a failure.
  var hasFailed: Bool { !pauses.isEmpty }

  /// Begins a step if one is due. Without space, only the active segment is indexed, which needs no file.
  func begin(maximumBytes: Int, hasSpace: Bool, at now: Instant, into output: inout ReplicaOutput) -> Bool {
    guard case .idle = progress else { return false }
    if !pauses.isEmpty { pauses = pauses.filter { now < $0.value } }
    var unwritable: [JournalFileName] = []
    let step = store.log.nextIndexingStep(
      committed: store.committed, hasher: hasher, maximumBytes: min(maximumBytes, settings.bytesPerIndexingStep)
    ) { [pauses] file, isClosed in
      let waits = pauses[file] != nil || (isClosed && !hasSpace)
      if waits, isClosed { unwritable.append(file) }
      return !waits
    }
    // Their parts would stay in memory for as long as the trouble lasts.
    for file in unwritable { store.log.discardIndex(of: file) }
    guard let step else { return false }
    if let plan = step.plan {
      bytesInProgress = plan.length
      progress = .reading(step, store.read(plan, into: &output))
    } else {
      bytesInProgress = maximumBytes
      compute(step, nil)
    }
    return true
  }

  /// Returns whether the read was the indexer's.
  func handle(_ read: FinishedRead, at now: Instant) -> Bool {
    guard case .reading(let step, read.ticket) = progress else { return false }
    if let entries = read.entries {
      compute(step, entries)
    } else {
      if read.hasFailed { pause(step.file, at: now) }
      (progress, bytesInProgress) = (.idle, 0)
    }
    return true
  }

  private func compute(_ step: IndexingStep, _ entries: ReadEntries?) {
    let computation = Computation { step.run(entries) }
    store.backgroundWork.append(computation)
    progress = .computing(computation)
  }

  /// Call this when background work is done. Unless `mayChangeFiles`, a result is dropped.
  func finish(mayChangeFiles: Bool, into output: inout JournalOutput) {
    guard case .computing(let computation) = progress, let result = computation.removeResult() else { return }
    (progress, bytesInProgress) = (.idle, 0)
    guard mayChangeFiles else { return }
    store.log.finish(result, into: &output)
    // The index of a closed segment moves to a file.
    if store.log.activeIndexBytes >= settings.activeIndexBytes {
      store.log.closeActiveSegment(ifStartsBy: store.committed, into: &output)
    }
  }

  func pause(_ file: JournalFileName, at now: Instant) { pauses[file] = now + Self.pauseAfterFailure }
}
