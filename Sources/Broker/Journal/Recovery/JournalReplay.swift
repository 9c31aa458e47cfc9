public import Core

/// Reads and checks the entries after the snapshot, one chunk at a time.
public struct JournalReplay: Sendable {
  private let segments: [Segment]
  private let chunk: Int
  /// The damage that was found when the journal was opened. It is thrown at the end of the intact entries.
  private let damage: JournalDamage?
  private var offset: Offset
  private var segmentIndex = 0
  private var readPosition: ReadPosition?

  init(segments: [Segment], from offset: Offset, chunk: Int, damage: JournalDamage?) {
    self.segments = segments
    self.chunk = chunk
    self.damage = damage
    self.offset = offset
    segmentIndex = (segments.lastIndex { $0.first <= offset }) ?? 0
  }

  /// Returns the next complete entries in order, or nil at the end.
  public mutating func next(disk: inout some Disk & ~Copyable) throws(ReplayError) -> Bytes? {
    while segmentIndex < segments.count {
      let segment = segments[segmentIndex]
      if offset > segment.last {
        segmentIndex += 1
        readPosition = nil
        continue
      }
      let plan = segment.replayPlan(from: offset, at: readPosition, chunk: chunk)
      var buffer = ByteBuffer(capacity: plan.length)
      do throws(DiskError) {
        try disk.read(plan.file, at: plan.position, count: plan.length, into: &buffer)
      } catch {
        throw .disk(error)
      }
      do throws(JournalDamage) {
        let entries = try plan.parse(buffer.freeze())
        offset = entries.next.offset
        readPosition = entries.next
        return entries.bytes
      } catch {
        throw .damage(error)
      }
    }
    if let damage { throw .damage(damage) }
    return nil
  }
}

/// Why the entries after the snapshot cannot be replayed.
public enum ReplayError: Error, Hashable, Sendable {
  case disk(DiskError)
  case damage(JournalDamage)
}

extension Segment {
  fileprivate func replayPlan(from offset: Offset, at start: ReadPosition?, chunk: Int) -> ReadPlan {
    let point = lastPoint { $0.offset <= offset } ?? 0
    let position = start?.position ?? points[point].position
    let firstEndsBy = end(ofPoint: point)
    let end = min(durableEnd, max(firstEndsBy, position + chunk))
    return ReadPlan(
      file: file, position: position, length: end - position, from: offset,
      begins: start?.offset ?? points[point].offset, endsWhole: end == durableEnd || end == firstEndsBy)
  }
}
