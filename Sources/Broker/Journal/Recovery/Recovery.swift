internal import Core

/// Opens a journal step by step: read the directory, create a new log, load the snapshot, read the segments, check that
/// nothing durable is missing, prepare for writing.
struct Recovery {
  let settings: JournalSettings
  var files: [JournalFileName: Int] = [:]
  /// The first offsets of the segment files, ascending.
  var segmentOffsets: [Offset] = []
  /// The newest version of each segment that has more than one. A crash can leave an older version behind.
  private var segmentVersions: [Offset: UInt32] = [:]
  var mark: DurableMark?
  var hardState = RecoveredHardState.lost
  var divergence: Divergence?

  var segments: [Segment] = []
  /// The indices of closed segments whose index file is missing or damaged.
  var unindexed: [Int] = []
  /// The snapshots that are not known to be damaged, oldest first.
  var snapshots: [StoredSnapshot] = []
  var damagedSnapshots: [Offset] = []
  var snapshot: Snapshot?
  /// The offset up to which entries are known to be committed.
  var committed = Offset.zero
  /// The offset up to which entries are known to have been durable.
  var provenDurable = Offset.zero
  /// The position in the active segment from which on its index does not cover the entries.
  var unindexedStart = 0

  var verdict = JournalVerdict.clean
  var damage: JournalDamage?
  var replacedFiles: [JournalFileName] = []
  /// Whether the last segment ends with an incomplete write.
  var needsTruncation = false
  var deniedSpace: SpaceRequest?

  init(settings: JournalSettings) {
    self.settings = settings
  }

  mutating func readDirectory(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    for file in try disk.list() { files[file.name] = file.size }
    try readMark(&disk)
    for (name, size) in files {
      if case .segment(let first, let version) = name {
        if version > 0 { segmentVersions[first] = max(version, segmentVersions[first] ?? 0) }
        segmentOffsets.append(first)
      }
      if case .snapshot(let offset) = name {
        snapshots.append(StoredSnapshot(offset: offset, bytes: max(0, size - SnapshotFile.headerSize)))
      }
    }
    segmentOffsets = Set(segmentOffsets).sorted()
    snapshots.sort { $0.offset < $1.offset }
    if let bytes = try readFile(.hardState, &disk), let found = bytes.withUnsafeBytes({ HardStateFile.decode($0) }) {
      // An older copy of the file has a correct checksum, and would let the replica vote twice in one term.
      if found.state.promise >= (mark?.promise ?? 0) { hardState = .found(found.state) }
      committed = found.committed
    }
    provenDurable = max(committed, mark?.durable ?? .zero)
    committed = max(committed, mark?.committed ?? .zero)
    if let mark, mark.isResetting {
      report(.unfinishedReset)
    } else if let bytes = try readFile(.divergence, &disk) {
      divergence = bytes.withUnsafeBytes { Divergence(file: $0) }
    }
  }

  /// The version of a segment that is used.
  func version(of first: Offset) -> UInt32 { segmentVersions[first] ?? 0 }

  /// All files that a reset must delete.
  var allLogFiles: [JournalFileName] {
    files.keys.filter { $0 != .mark && $0 != .hardState }.sorted { $0.text < $1.text }
  }

  /// Returns whether the directory has no log yet, or one whose creation was not completed.
  ///
  /// The first segment, the term and vote, and the mark are created in this order. If there is a mark, the others
  /// existed. Without a mark, an empty log is an incomplete one.
  func isNewLog(_ disk: inout some Disk & ~Copyable) throws(DiskError) -> Bool {
    guard mark == nil, snapshots.isEmpty, replacedFiles.isEmpty, files[.doubt] == nil,
      segmentOffsets.isEmpty || segmentOffsets == [Offset(1)]
    else {
      return false
    }
    guard let size = files[.segment(Offset(1))] else { return true }
    var bytes = ByteBuffer()
    try disk.read(.segment(Offset(1)), at: 0, count: size, into: &bytes)
    return bytes.withUnsafeBytes { $0.countWithoutTrailingZeroes == 0 }
  }

  mutating func createLog(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    let segment = JournalFileName.segment(Offset(1))
    try disk.perform(.delete(segment))
    let reserved = JournalLog.rounded(settings.firstReserveBytes)
    try disk.perform(.create(segment, reserve: reserved))
    if case .lost = hardState {
      try disk.perform(.replace(.hardState, header: HardStateFile.encode(HardState()), body: Bytes()))
      hardState = .found(HardState())
    }
    segmentOffsets = [Offset(1)]
    files[segment] = reserved
    verdict = .fresh
  }

  /// Loads the newest intact snapshot, and checks that the log continues from it.
  mutating func loadSnapshot(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    while let offset = snapshots.last?.offset {
      // Even a damaged snapshot proves that everything up to it was durable, unless the log was still being filled up
      // to it.
      if offset > (mark?.fillTarget ?? .zero) { provenDurable = max(provenDurable, offset) }
      if let bytes = try readFile(.snapshot(offset), &disk), let found = SnapshotFile.decode(bytes, offset: offset) {
        snapshot = found
        break
      }
      snapshots.removeLast()
      damagedSnapshots.append(offset)
      replacedFiles.append(.snapshot(offset))
    }
    guard let first = segmentOffsets.first, first > Offset(1) else { return }
    if first > (snapshot?.offset ?? .zero).next { report(.noUsableSnapshot(logBegins: first)) }
  }

  /// Checks that the log reaches the offset that is known to have been durable.
  mutating func checkProvenDurable() {
    let next = segments.last?.last.next ?? Offset(1)
    if next <= provenDurable { report(.missingEntries(from: next, through: provenDurable)) }
  }

  /// Reads the file `in.doubt`. Its existence means that entries are missing which no file here shows.
  mutating func readInDoubtFile(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    guard let file = try readFile(.doubt, &disk) else { return }
    report(.inDoubt(InDoubtFile.reason(in: file)))
  }

  /// Reports damage. Only the first damage counts.
  mutating func report(_ found: JournalDamage) {
    if damage == nil { damage = found }
  }

  func readFile(_ name: JournalFileName, _ disk: inout some Disk & ~Copyable) throws(DiskError) -> Bytes? {
    guard let size = files[name] else { return nil }
    var buffer = ByteBuffer(capacity: size)
    try disk.read(name, at: 0, count: size, into: &buffer)
    let isNewer = buffer.withUnsafeBytes { bytes in
      let second = name == .mark ? UnsafeRawBufferPointer(rebasing: bytes.dropFirst(DurableMark.slotSpacing)) : bytes
      return ChecksummedFile.isNewer(bytes) || ChecksummedFile.isNewer(second)
    }
    if isNewer { throw DiskError(.newerRelease, operation: "read", file: name) }
    return buffer.freeze()
  }
}
