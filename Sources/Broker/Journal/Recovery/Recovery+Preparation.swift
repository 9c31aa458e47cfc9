internal import Core

extension Recovery {
  /// Prepares the directory for a running journal.
  ///
  /// A killed process may have left bytes in the page cache that were never synced. Therefore everything that is kept
  /// is made durable before the journal reports it.
  mutating func prepareForWriting(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    for name in files.keys where isLeftover(name) { try disk.perform(.delete(name)) }
    for number in segments.indices.dropLast() { try prepareClosedSegment(number, &disk) }
    try prepareActiveSegment(&disk)
    try syncHardState(&disk)
    try writeMark(&disk)
  }

  /// A replica repeats the vote that it finds without saving it again, so a power cut must not take it back.
  private func syncHardState(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    guard case .found(let state) = hardState, state != HardState(), let size = files[.hardState] else { return }
    try rewrite(.hardState, from: 0, to: size, &disk)
    try disk.perform(.sync(.hardState))
  }

  /// Returns whether the file is left from an incomplete removal, is an older version, or is an index without a
  /// segment. Only closed segments have a file with their index by topic.
  private func isLeftover(_ name: JournalFileName) -> Bool {
    switch name {
    case .segment(let first, let version), .index(let first, let version):
      !segmentOffsets.contains(first) || version != self.version(of: first)
    case .topics(let first, let version):
      !segmentOffsets.dropLast().contains(first) || version != self.version(of: first)
    case .snapshot, .mark, .hardState, .doubt, .divergence: false
    }
  }

  private mutating func prepareClosedSegment(_ number: Int, _ disk: inout some Disk & ~Copyable) throws(DiskError) {
    let segment = segments[number]
    if files[segment.topicsFile] != nil { segments[number].useTopicsFile() }
    if segment.reserved > segment.end {
      try disk.perform(.truncate(segment.file, to: segment.end))
      segments[number].reserved = segment.end
    }
    guard unindexed.contains(number) else { return }
    try rewrite(segment.file, from: 0, to: segment.end, &disk)
    try disk.perform(.sync(segment.file))
    try performIfSpace(
      .replace(segment.indexFile, header: SegmentIndexFile.encode(segment, durable: segment.last), body: Bytes()), &disk
    )
    segments[number].indexedEnd = segment.end
  }

  private mutating func prepareActiveSegment(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    guard let number = segments.indices.last else { return }
    let segment = segments[number]
    if needsTruncation {
      try disk.perform(.truncate(segment.file, to: segment.end))
      segments[number].reserved = segment.end
    }
    try rewrite(segment.file, from: unindexedStart, to: segment.end, &disk)
    try disk.perform(.sync(segment.file))
    let hasRoom = try reserveSpace(number, &disk)
    guard !segment.isEmpty else { return }
    // Only now, after the sync, can a footer record these entries as durable.
    let footer = AppendFooter(last: segment.last, durable: segment.last, position: segment.end)
    guard hasRoom else {
      segments[number].missingFooter = footer
      return
    }
    try disk.perform(.write(segment.file, at: segment.end, footer.encoded()))
    try disk.perform(.sync(segment.file))
  }

  /// Writes the bytes of a file again.
  ///
  /// If a sync failed before the process ended, the page cache can contain bytes that the disk does not have, and that
  /// no later sync writes. Writing them again makes the next sync include them.
  private func rewrite(_ file: JournalFileName, from start: Int, to end: Int, _ disk: inout some Disk & ~Copyable)
    throws(DiskError)
  {
    var position = start
    while position < end {
      let count = min(end - position, settings.scanBytes)
      var buffer = ByteBuffer(capacity: count)
      try disk.read(file, at: position, count: count, into: &buffer)
      guard buffer.count > 0 else { return }
      let bytes = buffer.freeze()
      try disk.perform(.write(file, at: position, bytes))
      position += bytes.count
    }
  }

  private mutating func reserveSpace(_ number: Int, _ disk: inout some Disk & ~Copyable) throws(DiskError) -> Bool {
    let segment = segments[number]
    guard segment.reserved < segment.end + AppendFooter.size else { return true }
    let reserved = JournalLog.rounded(segment.end + settings.firstReserveBytes)
    guard try performIfSpace(.reserve(segment.file, upTo: reserved), &disk) else {
      deniedSpace = SpaceRequest(segment: number, upTo: reserved, isNewFile: false)
      return false
    }
    // The replay of the write-ahead log takes a write beyond the end of a file for damage, so a power cut must not take the
    // new size back.
    try disk.perform(.sync(segment.file))
    segments[number].reserved = reserved
    return true
  }

  private mutating func writeMark(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    var next = DurableMark()
    next.sequence = (mark?.sequence ?? 0) + 1
    if let first = segments.first, let active = segments.last {
      next.durable = active.last
      next.first = first.first
      next.active = active.first
    }
    let last = segments.last?.last ?? .zero
    next.committed = min(committed, last)
    next.promise = if case .found(let state) = hardState { state.promise } else { mark?.promise ?? 0 }
    if let mark { next.progress = mark.progress }
    if let mark, mark.fillTarget > last { next.fillTarget = mark.fillTarget }
    // A file that lost its second slot has no space for the mark.
    if mark == nil || files[.mark] != DurableMark.fileSize {
      try disk.perform(.replace(.mark, header: next.encodedFile(), body: Bytes()))
    } else {
      for operation in next.slotWrite { try disk.perform(operation) }
    }
    mark = next
  }

  /// Performs the operation. Returns false if the disk is full.
  @discardableResult
  func performIfSpace(
    _ operation: DiskOperation, _ disk: inout some Disk & ~Copyable
  ) throws(DiskError) -> Bool {
    do throws(DiskError) {
      try disk.perform(operation)
      return true
    } catch {
      guard error.kind == .noSpace else { throw error }
      return false
    }
  }
}
