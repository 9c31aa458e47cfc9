internal import Core

extension Recovery {
  /// Reads the segments, oldest first, up to the first damage.
  mutating func readSegments(_ disk: inout some Disk & ~Copyable) throws(DiskError) {
    while segments.count < segmentOffsets.count {
      let (number, first) = (segments.count, segmentOffsets[segments.count])
      if let previous = segments.last, previous.last.next != first {
        report(.missingEntries(from: previous.last.next, through: Offset(first.value - 1)))
        return
      }
      let isLast = number == segmentOffsets.count - 1
      guard try isLast ? readActiveSegment(first, &disk) : readClosedSegment(first, &disk) else { return }
    }
  }

  /// Checks that the first and the active segment that the mark names exist.
  ///
  /// Segments before the first one are left from a removal that was not completed.
  mutating func checkMark() {
    if let mark, mark.first > .zero {
      while segmentOffsets.count > 1, segmentOffsets[1] <= mark.first { segmentOffsets.removeFirst() }
      if let first = segmentOffsets.first, first > mark.first {
        report(.missingEntries(from: mark.first, through: Offset(first.value - 1)))
      } else if !segmentOffsets.contains(mark.active) {
        report(.missingEntries(from: mark.active, through: max(mark.active, provenDurable)))
      }
    } else if segmentOffsets.isEmpty {
      report(.missingEntries(from: Offset(1), through: max(Offset(1), provenDurable)))
    }
  }

  /// Reads a closed segment: its index if there is an intact one, otherwise all entries. Returns false if it is
  /// damaged.
  private mutating func readClosedSegment(_ first: Offset, _ disk: inout some Disk & ~Copyable) throws(DiskError)
    -> Bool
  {
    let size = files[.segment(first, version: version(of: first))] ?? 0
    if var segment = try savedIndex(of: first, &disk), isFollowedByItsSuccessor(segment) {
      segment.reserved = size
      guard size >= segment.end else {
        report(.missingEntries(from: first, through: segment.last))
        return false
      }
      segments.append(segment)
      return true
    }
    unindexed.append(segments.count)
    var segment = Segment(first: first)
    segment.version = version(of: first)
    segment.reserved = size
    let rest = try scan(&segment, &disk)
    // The first offset of the next segment decides. The bytes after the last entry of this one are its footer.
    let isWhole = isFollowedByItsSuccessor(segment)
    segments.append(segment)
    guard isWhole else {
      let isShort = rest.withUnsafeBytes { $0.countWithoutTrailingZeroes == 0 }
      report(
        isShort
          ? .missingEntries(from: segment.last.next, through: Offset(segmentOffsets[segments.count].value - 1))
          : .badEntry(segment.file, at: segment.end, expected: segment.last.next))
      return false
    }
    return true
  }

  /// Whether the next file begins where this segment ends. Call this before the segment is added.
  ///
  /// Erasing can merge several segments into a new version of the first one. A crash can leave the files of the others
  /// behind, so these are skipped here.
  private mutating func isFollowedByItsSuccessor(_ segment: Segment) -> Bool {
    let number = segments.count + 1
    if segment.version > 0, let successor = segmentOffsets[number...].firstIndex(of: segment.last.next) {
      segmentOffsets.removeSubrange(number..<successor)
    }
    return segmentOffsets[number] == segment.last.next
  }

  /// Reads the active segment, starting at its last index point. Returns false if it is damaged.
  private mutating func readActiveSegment(_ first: Offset, _ disk: inout some Disk & ~Copyable) throws(DiskError)
    -> Bool
  {
    let size = files[.segment(first, version: version(of: first))] ?? 0
    var segment = Segment(first: first)
    segment.version = version(of: first)
    if let saved = try savedIndex(of: first, &disk) {
      provenDurable = max(provenDurable, saved.last)
      if saved.end <= size { segment = saved.rewoundToLastPoint() }
    }
    segment.isCreated = true
    segment.reserved = size
    unindexedStart = segment.end
    let rest = try scan(&segment, &disk)
    segments.append(segment)
    let next = segment.last.next
    // A file that an earlier opening truncated ends with an entry. Every other active file has a multiple of this
    // length.
    guard size % JournalLog.reserveUnit == 0 || segment.end == size else {
      report(.badEntry(segment.file, at: segment.end, expected: next))
      return false
    }
    var beginsInHole = segment.end > 0 && !rest.isEmpty && rest[0] == 0
    if beginsInHole {
      var sector = ByteBuffer()
      let start = segment.end - segment.end % TailCheck.sector
      try disk.read(segment.file, at: start, count: TailCheck.sector, into: &sector)
      beginsInHole = sector.withUnsafeBytes { $0.countWithoutTrailingZeroes == 0 }
    }
    let tail = rest.withUnsafeBytes {
      TailCheck(rest: $0, position: segment.end, beginsInHole: beginsInHole, expected: next, witness: provenDurable)
    }
    switch tail {
    case .clean: return true
    case .unfinished(let bytes):
      verdict = .tornTail(segment.file, at: segment.end, bytes: bytes)
      needsTruncation = true
      return true
    case .damaged:
      let isMissing = rest.withUnsafeBytes { $0.countWithoutTrailingZeroes == 0 }
      report(
        isMissing && next <= provenDurable
          ? .missingEntries(from: next, through: provenDurable)
          : .badEntry(segment.file, at: segment.end, expected: next))
      return false
    }
  }

  /// Adds all intact entries after the known part of the segment. Returns the bytes after them.
  private func scan(_ segment: inout Segment, _ disk: inout some Disk & ~Copyable) throws(DiskError) -> Bytes {
    var scanner = EntryScanner(
      file: segment.file, position: segment.end, limit: segment.reserved, chunk: settings.scanBytes)
    while let entry = try scanner.next(segment.last.next, disk: &disk) {
      segment.append(entry, spacing: settings.indexSpacingBytes)
    }
    segment.durableEnd = segment.end
    segment.isCreated = true
    var rest = ByteBuffer(capacity: segment.reserved - segment.end)
    try disk.read(segment.file, at: segment.end, count: segment.reserved - segment.end, into: &rest)
    return rest.freeze()
  }

  private mutating func savedIndex(of first: Offset, _ disk: inout some Disk & ~Copyable) throws(DiskError) -> Segment?
  {
    let name = JournalFileName.index(first, version: version(of: first))
    guard let bytes = try readFile(name, &disk) else { return nil }
    var segment = bytes.withUnsafeBytes { SegmentIndexFile.decode($0, first: first) }
    segment?.version = version(of: first)
    if segment == nil { replacedFiles.append(name) }
    return segment
  }
}

extension Segment {
  /// Returns the segment without the entries after the last index point, so that these are read again.
  func rewoundToLastPoint() -> Segment {
    guard let point = points.last else { return Segment(first: first) }
    var segment = self
    segment.last = Offset(point.offset.value - 1)
    segment.end = point.position
    segment.durableEnd = point.position
    segment.latestTime = point.latestBefore
    segment.sizes = point.sizesBefore
    segment.points.removeLast()
    return segment
  }
}
