public import Core

/// The result of opening a journal.
@frozen public struct OpenedJournal: ~Copyable {
  public var log: JournalLog
  public let verdict: JournalVerdict
  public let hardState: RecoveredHardState
  /// The offset up to which entries are known to be committed. It is at most the durable offset, and may be out of
  /// date.
  public let committed: Offset
  /// The newest intact snapshot. After a reset it can be above the end of the log, which is then filled up to it.
  public let snapshot: Snapshot?
  /// The entries after the snapshot.
  public var replay: JournalReplay
  /// Files that were damaged but are not needed. They are ignored or created again.
  public let replacedFiles: [JournalFileName]
}

extension JournalLog {
  /// Opens the journal in a directory, and reports its condition in `verdict`.
  ///
  /// It truncates what a crash left incomplete, and makes everything that it keeps durable. If something durable is
  /// missing or damaged, it changes nothing.
  public static func open(
    disk: inout some Disk & ~Copyable, settings: JournalSettings
  ) throws(DiskError) -> OpenedJournal {
    var recovery = Recovery(settings: settings)
    try recovery.readDirectory(&disk)
    guard recovery.damage == nil else { return recovery.openedJournal() }
    if try recovery.isNewLog(&disk) {
      guard settings.allowsNewLog else {
        // Change nothing, so that the next opening reports the same.
        recovery.report(.missingEntries(from: Offset(1), through: Offset(1)))
        return recovery.openedJournal()
      }
      try recovery.createLog(&disk)
    }
    recovery.checkMark()
    try recovery.loadSnapshot(&disk)
    try recovery.readSegments(&disk)
    recovery.checkProvenDurable()
    try recovery.readInDoubtFile(&disk)
    if recovery.damage == nil { try recovery.prepareForWriting(&disk) }
    return recovery.openedJournal()
  }

  /// Stands in for a journal that cannot be opened. It is empty, and never uses the disk.
  public static func unavailable(_ error: DiskError, settings: JournalSettings) -> JournalLog {
    var log = JournalLog(settings: settings, segments: [Segment(first: Offset(1))], snapshots: [])
    log.failure = error
    return log
  }
}

extension Recovery {
  consuming func openedJournal() -> OpenedJournal {
    if damage == .unfinishedReset { snapshots = [] }
    if segments.isEmpty { segments = [Segment(first: Offset(1))] }
    let start = (snapshot?.offset ?? Offset(segments[0].first.value - 1)).next
    let isReached = start >= segments[0].first
    let replay = JournalReplay(
      segments: isReached ? segments : [], from: start, chunk: settings.scanBytes, damage: damage)
    var log = JournalLog(settings: settings, segments: segments, snapshots: snapshots)
    log.damagedSnapshots = damagedSnapshots
    log.mark = mark ?? DurableMark()
    log.promise = log.mark.promise
    log.progress = log.mark.progress
    log.hasMark = mark != nil
    log.hasHardState = hardState != .lost
    log.committed = min(committed, log.durable)
    log.fillTarget = log.mark.fillTarget
    if damage != nil { log.leftovers = allLogFiles }
    log.damage = damage
    log.divergence = divergence
    log.deniedSpace = deniedSpace
    let committed = log.committed
    return OpenedJournal(
      log: log, verdict: damage.map { .corrupt($0) } ?? verdict, hardState: hardState, committed: committed,
      snapshot: snapshot, replay: replay,
      replacedFiles: replacedFiles)
  }
}
