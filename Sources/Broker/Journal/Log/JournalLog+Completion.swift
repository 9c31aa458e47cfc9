internal import Core

extension JournalLog {
  /// Reports that a batch is completed and durable. Report the results in the order in which the batches were
  /// submitted.
  public mutating func completed(_ ticket: JournalTicket, into output: inout JournalOutput) {
    guard let batch = removePendingBatch(ticket), !batch.isObsolete else { return }
    switch batch.purpose {
    case .write(let segment, let end, let last):
      becameDurable(segment: segment - removedSegments, end: end, last: last, into: &output)
    case .space(let request): spaceGranted(request, into: &output)
    case .trim(let first): output.facts.append(.trimmed(first: first))
    case .snapshot(let snapshot): snapshotWritten(snapshot, into: &output)
    case .replacement: finishReplacement(into: &output)
    case .topics(let file): finishWritingTopics(of: file, isWritten: true, into: &output)
    case .hardState(let state):
      hasHardState = true
      // An older copy of this file would have a valid checksum, and let the replica vote twice in one term. The mark
      // repeats the promise, so that opening notices such a copy.
      if promise != state.promise { markIsStale = true }
      promise = state.promise
      output.facts.append(.hardStateSaved(state))
    case .reset(let restart): finishReset(restart, into: &output)
    case .mark, .close, .index, .cleanup, .truncation, .divergence: break
    }
  }

  /// Reports that a batch has failed.
  ///
  /// If only the disk was full, the journal waits. Any other error is final: the content of the disk is then unknown,
  /// and a retry would hide that.
  public mutating func failed(_ ticket: JournalTicket, _ error: DiskError, into output: inout JournalOutput) {
    guard let batch = removePendingBatch(ticket) else { return }
    guard batch.purpose.tolerates(error) else { return stopPermanently(error, into: &output) }
    guard !batch.isObsolete else { return }
    switch batch.purpose {
    case .space(let request): spaceDenied(request, into: &output)
    case .snapshot(let snapshot):
      snapshotInFlight = nil
      output.facts.append(.snapshotFailed(snapshot.offset))
    case .replacement: abandonReplacement(into: &output)
    case .topics(let file): finishWritingTopics(of: file, isWritten: false, into: &output)
    case .hardState(let state): output.facts.append(.hardStateFailed(state))
    case .reset: abandonReset(into: &output)
    case .divergence: output.facts.append(.divergenceFailed)
    case .write, .mark, .trim, .close, .index, .cleanup, .truncation: break
    }
  }

  private mutating func removePendingBatch(_ ticket: JournalTicket) -> PendingBatch? {
    guard failure == nil else { return nil }
    precondition(
      !pendingBatches.isEmpty && pendingBatches[0].ticket == ticket,
      "the result of batch \(ticket.value) is out of order")
    let next = pendingBatches.removeFirst()
    if next.writesMark { marksInFlight -= 1 }
    return next
  }

  private mutating func becameDurable(segment number: Int, end: Int, last: Offset, into output: inout JournalOutput) {
    precondition(last > durable && last < next, "the durable offset must grow and cannot pass the appended entries")
    undurableBytes -= end - segments[number].durableEnd
    segments[number].durableEnd = end
    durable = last
    precondition(segments[number].durableEnd <= segments[number].end, "more bytes are durable than were appended")
    if mark.fillTarget > .zero, durable >= mark.fillTarget { markIsStale = true }
    output.facts.append(.durable(last))
  }

  private mutating func stopPermanently(_ error: DiskError, into output: inout JournalOutput) {
    failure = error
    heldWrites.removeAll()
    pendingBatches.removeAll()
    output.facts.append(.failed(error))
  }
}
