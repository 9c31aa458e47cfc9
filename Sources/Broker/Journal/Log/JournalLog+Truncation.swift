public import Core

/// Truncating the log: entries that contradict the log of the leader are removed.
///
/// The steps on disk, in this order: delete the indexes that cover removed entries; write a mark with a lower durable
/// offset; delete the later segments, the newest first, so that the remaining files always form one log; truncate the
/// segment that contains the cut. A crash before the last step can leave some of the removed entries, but none remain
/// after it. New entries are written only after that.
extension JournalLog {
  /// Returns the offsets in the segment that contains `offset`, and their size. `offset` must be in `first ..< next`.
  public func extent(holding offset: Offset) -> (offsets: ClosedRange<Offset>, bytes: Int) {
    let segment = segments[segmentIndex(holding: offset)]
    return (segment.first...segment.last, segment.end)
  }

  /// Permanently removes the entry `cut` and everything after it. `next` is then `cut`, and appends can follow
  /// immediately.
  ///
  /// `droppedBytes` is the size of the entries from `cut` to the end of its segment. No committed entry may be at or
  /// above `cut`, and no snapshot, whether stored or being written. Read plans from before the call are invalid, see
  /// `JournalCounters.cuts`.
  public mutating func truncate(from cut: Offset, droppedBytes: Int, into output: inout JournalOutput) {
    precondition(failure == nil && damage == nil, "the journal has failed or is damaged")
    precondition(cut > committed, "a committed entry would be truncated")
    let newestSnapshot = max(snapshotInFlight?.offset ?? .zero, snapshots.last?.offset ?? .zero)
    precondition(
      cut > newestSnapshot && damagedSnapshots.allSatisfy { $0 < cut },
      "an entry that a snapshot contains would be truncated")
    let number = segmentIndex(holding: cut)
    let position = segments[number].end - droppedBytes
    precondition(segments[number].mayHold(cut, at: position), "droppedBytes does not match the cut")
    counters.cuts += 1
    discardTopics(from: number, at: position, into: &output)
    if position < submittedEnd(of: number) {
      removeFromDisk(after: number, at: position, cut: cut, into: &output)
    } else {
      dropEntries(from: cut, at: position, in: number)
    }
    submitHeldWrites(into: &output)
  }

  /// Deletes the topic index of truncated entries. Only committed entries are indexed, but a replica that does not wait
  /// for its disk can have lost a commit in its last restart.
  private mutating func discardTopics(from number: Int, at position: Int, into output: inout JournalOutput) {
    let files = segments[number...].filter(\.topics.mayHaveFile).map(\.topicsFile)
    if !files.isEmpty { emit(.cleanup, files.map { .delete($0) }, into: &output) }
    if segments[number].topics.mayHaveFile || segments[number].topics.end > position {
      segments[number].topics = SegmentTopics()
    }
  }

  private func segmentIndex(holding offset: Offset) -> Int {
    precondition(offset >= first && offset < next, "the offset is outside the log")
    return segments.lastIndex { $0.first <= offset } ?? 0
  }

  /// Returns how far the file of the segment may already be written. Held writes are not submitted yet.
  private func submittedEnd(of number: Int) -> Int {
    guard let write = heldWrites.first else { return segments[number].end }
    let waiting = write.segment - removedSegments
    return waiting == number ? write.position : waiting < number ? 0 : segments[number].end
  }

  private mutating func removeFromDisk(
    after number: Int, at position: Int, cut: Offset, into output: inout JournalOutput
  ) {
    // These files exist, or will exist when the pending batches are completed.
    let requested = spaceRequest.map { $0.segment - removedSegments }
    let later = segments.indices.filter { $0 > number && (segments[$0].isCreated || $0 == requested) }.map {
      segments[$0].first
    }
    dropEntries(from: cut, at: position, in: number)
    cancelSpaceRequests(from: number, into: &output)
    segments[number].reserved = position
    segments[number].indexedEnd = 0
    segments[number].missingFooter =
      position > 0 ? AppendFooter(last: segments[number].last, durable: .zero, position: position) : nil
    let file = segments[number].file
    // The first delete is also the barrier between a pending mark and the next one here.
    var operations: [DiskOperation] = [.delete(segments[number].indexFile)]
    operations += later.map { .delete(.index($0)) }
    operations += nextMark()
    operations += later.reversed().map { .delete(.segment($0)) }
    operations.append(.truncate(file, to: position))
    // Write the mark again, into the other slot. If this slot is damaged later, the older one would require removed
    // files.
    operations += nextMark()
    emit(.truncation, operations, into: &output)
  }

  /// Removes the entries from `cut` on from memory, including those in pending batches.
  ///
  /// The results of these batches then make nothing after the cut durable.
  private mutating func dropEntries(from cut: Offset, at position: Int, in number: Int) {
    let end = Offset(cut.value - 1)
    segments.removeLast(segments.count - number - 1)
    segments[number].dropEntries(from: cut, at: position)
    durable = min(durable, end)
    undurableBytes = segments.reduce(0) { $0 + $1.end - $1.durableEnd }
    let segment = removedSegments + number
    let footer = AppendFooter(last: end, durable: durable, position: position)
    heldWrites.keep { $0.dropEntries(from: cut, at: position, in: segment, footer: footer) }
    var reached = durable
    pendingBatches.keep { batch in
      guard !batch.isObsolete, case .write(let written, let writtenEnd, let last) = batch.purpose else { return true }
      if last < cut {
        reached = last
      } else if written == segment, reached < end {
        // This write spans the cut. Writes are consecutive, so it begins at `reached.next`.
        batch.purpose = .write(segment: segment, end: min(writtenEnd, position), last: end)
        reached = end
      } else {
        batch.isObsolete = true
      }
      return true
    }
  }

  /// Cancels requests for space in the segment that is truncated, and for the files of removed segments.
  private mutating func cancelSpaceRequests(from number: Int, into output: inout JournalOutput) {
    let segment = removedSegments + number
    pendingBatches.keep { batch in
      if case .space(let request) = batch.purpose, request.segment >= segment { batch.isObsolete = true }
      return true
    }
    if let request = spaceRequest, request.segment >= segment { spaceRequest = nil }
    // The space was released, so it must be requested again.
    if let lacked = deniedSpace, lacked.segment >= segment {
      deniedSpace = nil
      output.facts.append(.spaceAvailable)
    }
  }
}

extension HeldWrite {
  /// Keeps the entries before the cut. Returns false if there are none.
  fileprivate mutating func dropEntries(from cut: Offset, at cutPosition: Int, in cutSegment: Int, footer: AppendFooter)
    -> Bool
  {
    if last < cut { return true }
    guard segment == cutSegment, position < cutPosition else { return false }
    var kept = ByteBuffer(capacity: cutPosition - position + AppendFooter.size)
    kept.append(bytes.slice(0..<cutPosition - position))
    footer.append(to: &kept)
    bytes = kept.freeze()
    last = footer.last
    return true
  }
}
