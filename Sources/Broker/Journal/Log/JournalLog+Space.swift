internal import Core

/// Allocating disk space: files and their space exist before anything is written to them.
extension JournalLog {
  /// Submits all writes whose file and space exist, and requests the space that is needed next.
  mutating func submitHeldWrites(into output: inout JournalOutput) {
    while !heldWrites.isEmpty {
      guard hasSpace(for: heldWrites[0]) else {
        return requestSpace(
          segment: heldWrites[0].segment, atLeast: heldWrites[0].end + AppendFooter.size, into: &output)
      }
      submit(heldWrites.removeFirst(), into: &output)
    }
    let active = segments.count - 1
    let end = segments[active].end
    let reserved = segments[active].reserved
    let isShort =
      reserved - end < min(reserved / 2, settings.largestReserveBytes / 4, growthBytes / 4)
      && reserved < settings.segmentBytes
    if !segments[active].isCreated || isShort {
      requestSpace(segment: removedSegments + active, atLeast: end + 1, into: &output)
    }
  }

  @inline(__always) mutating func hasSpace(for write: HeldWrite) -> Bool {
    let number = write.segment - removedSegments
    return segments[number].isCreated && segments[number].reserved >= write.end + AppendFooter.size
  }

  @inline(__always) mutating func submit(_ write: HeldWrite, into output: inout JournalOutput) {
    emit(
      .write(segment: write.segment, end: write.end, last: write.last),
      .append(segments[write.segment - removedSegments].file, at: write.position, write.bytes), writesMark: false,
      into: &output)
  }

  private mutating func requestSpace(segment number: Int, atLeast needed: Int, into output: inout JournalOutput) {
    guard spaceRequest == nil, deniedSpace == nil else { return }
    let segment = segments[number - removedSegments]
    let step = segment.reserved == 0 ? settings.firstReserveBytes : min(segment.reserved, settings.largestReserveBytes)
    let preferred = min(segment.reserved + min(step, growthBytes), settings.segmentBytes)
    let upTo = Self.rounded(max(needed, preferred))
    sendSpaceRequest(for: SpaceRequest(segment: number, upTo: upTo, isNewFile: !segment.isCreated), into: &output)
  }

  /// The unit in which space is reserved. An active file with another length has lost its end.
  static var reserveUnit: Int { 4096 }

  static func rounded(_ size: Int) -> Int { (size + reserveUnit - 1) / reserveUnit * reserveUnit }

  private mutating func sendSpaceRequest(for request: SpaceRequest, into output: inout JournalOutput) {
    spaceRequest = request
    let segment = segments[request.segment - removedSegments]
    // A later segment proves that the one before is complete, because `create` waits until that one is durable.
    var operations: [DiskOperation] =
      [request.isNewFile ? .create(segment.file, reserve: request.upTo) : .reserve(segment.file, upTo: request.upTo)]
    if var footer = segment.missingFooter {
      footer.durable = durable
      operations += [.write(segment.file, at: footer.position, footer.encoded()), .sync(segment.file)]
    }
    emit(.space(request), operations, into: &output)
  }

  mutating func spaceGranted(_ request: SpaceRequest, into output: inout JournalOutput) {
    precondition(spaceRequest == request, "space was granted without a request")
    spaceRequest = nil
    let number = request.segment - removedSegments
    segments[number].reserved = request.upTo
    segments[number].missingFooter = nil
    if request.isNewFile {
      segments[number].isCreated = true
      if number > 0 { close(segment: number - 1, into: &output) }
    }
    if deniedSpace != nil {
      deniedSpace = nil
      output.facts.append(.spaceAvailable)
    }
    submitHeldWrites(into: &output)
  }

  mutating func spaceDenied(_ request: SpaceRequest, into output: inout JournalOutput) {
    precondition(spaceRequest == request, "space was denied without a request")
    spaceRequest = nil
    if deniedSpace == nil {
      counters.timesFull += 1
      output.facts.append(.full)
    }
    deniedSpace = request
  }

  mutating func retrySpace(at now: Instant, into output: inout JournalOutput) {
    guard let request = deniedSpace, spaceRequest == nil, now >= spaceRetryAt else { return }
    spaceRetryAt = now + settings.spaceRetryInterval
    sendSpaceRequest(for: request, into: &output)
  }

  /// Closes a segment: releases its unused space, saves its index, and saves the new active segment in the mark.
  ///
  /// The first entries of the next segment wait behind this, so it has no sync of its own. Opening shortens a closed
  /// segment that is too long, and the mark comes last, so that it shares the sync of those entries.
  private mutating func close(segment number: Int, into output: inout JournalOutput) {
    let segment = segments[number]
    precondition(segment.durableEnd == segment.end, "the segment is closed before it is durable")
    let shortening: DiskOperation =
      segment.endsInheritance ? .truncate(segment.file, to: segment.end) : .release(segment.file, after: segment.end)
    emit(.close, [shortening, saveIndex(of: number)], into: &output)
    if marksInFlight > 0 { markIsStale = true } else { emit(.mark, nextMark(), into: &output) }
  }

  mutating func saveIndex(of number: Int) -> DiskOperation {
    segments[number].indexedEnd = segments[number].durableEnd
    let file = SegmentIndexFile.encode(segments[number], durable: durable)
    return .replace(segments[number].indexFile, header: file, body: Bytes())
  }
}
