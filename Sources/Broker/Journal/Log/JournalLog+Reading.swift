public import Core

/// Read plans: which bytes to read for some entries. They never include entries that are not durable.
extension JournalLog {
  /// Returns a plan to read entries from `offset` on: at least one complete entry, and about `maximumBytes` in total.
  ///
  /// Returns nil if the entry at `offset` was removed or is not durable yet.
  public func plan(from offset: Offset, maximumBytes: Int) -> ReadPlan? {
    guard let (number, point) = locate(offset) else { return nil }
    let start = segments[number].points[point]
    let position = ReadPosition(offset: start.offset, file: segments[number].file, position: start.position)
    return plan(in: number, at: position, from: offset, firstEndsBy: segments[number].end(ofPoint: point), maximumBytes)
  }

  /// Returns a plan that continues where an earlier read ended.
  public func plan(continuing position: ReadPosition, maximumBytes: Int) -> ReadPlan? {
    guard let (number, point) = locate(position.offset) else { return nil }
    guard segments[number].file == position.file else { return plan(from: position.offset, maximumBytes: maximumBytes) }
    return plan(
      in: number, at: position, from: position.offset, firstEndsBy: segments[number].end(ofPoint: point), maximumBytes)
  }

  /// Returns a plan to read a single entry.
  public func plan(single offset: Offset) -> ReadPlan? {
    guard var plan = plan(from: offset, maximumBytes: 0) else { return nil }
    plan.maximumCount = 1
    return plan
  }

  /// Finds the first entry at or after `time`.
  public func search(time: WallTime) -> TimeSearch {
    for number in segments.indices where segments[number].latestTime >= time && segments[number].durableEnd > 0 {
      let segment = segments[number]
      let point = segment.lastPoint(where: { $0.latestBefore < time }) ?? 0
      guard segment.points[point].position < segment.durableEnd else { continue }
      guard let plan = plan(from: segment.points[point].offset, maximumBytes: 0) else { continue }
      return .read(plan)
    }
    return .found(durable.next)
  }

  /// About how many bytes the log has from this entry on. Before the first entry, that is the whole log.
  public func bytes(from offset: Offset) -> Int {
    guard let (number, point) = locate(max(offset, first)) else { return 0 }
    return segments[number...].reduce(0) { $0 + $1.end } - segments[number].points[point].position
  }

  /// Returns the segment that contains `offset`, and its last index point at or before it.
  private func locate(_ offset: Offset) -> (segment: Int, point: Int)? {
    guard offset >= first, offset <= durable else { return nil }
    let index = segments.lowerBound { $0.first <= offset } - 1
    guard index >= 0, let point = segments[index].lastPoint(where: { $0.offset <= offset }) else { return nil }
    return (index, point)
  }

  private func plan(
    in number: Int, at start: ReadPosition, from offset: Offset, firstEndsBy: Int, _ maximumBytes: Int
  ) -> ReadPlan {
    let durableEnd = segments[number].durableEnd
    let (requestedEnd, overflow) = start.position.addingReportingOverflow(max(0, maximumBytes))
    let end = min(durableEnd, overflow ? durableEnd : max(firstEndsBy, requestedEnd))
    return ReadPlan(
      file: segments[number].file, position: start.position, length: end - start.position, from: offset,
      begins: start.offset, endsWhole: end == durableEnd || end == firstEndsBy)
  }
}
