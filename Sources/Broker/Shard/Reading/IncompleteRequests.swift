internal import Core
internal import ShardAPI

/// The records of requests whose last record is not in the log. Nobody may read them.
///
/// A leader appends all records of a request at once. But a crash can cut off the write, and the next leader may have
/// received only the first ones. Any other entry after the parts shows that the rest will never follow.
///
/// ```
/// part ─▶ `current` ─┬─ last record ─▶ all are messages
///                    └─ other entry ─▶ `abandoned`
/// ```
struct IncompleteRequests: Hashable {
  struct Parts: Hashable {
    var offsets: ClosedRange<Offset>
    var bytes: UInt64

    var count: UInt64 { offsets.upperBound.value - offsets.lowerBound.value + 1 }
  }

  /// The parts with which the applied log ends.
  private(set) var current: Parts?
  /// In ascending order. Each failure of a leader adds at most one range.
  private(set) var abandoned: [ClosedRange<Offset>] = []

  init() {}

  var isEmpty: Bool { current == nil && abandoned.isEmpty }

  func isAbandoned(_ offset: Offset) -> Bool { abandoned.contains { $0.contains(offset) } }
  func contains(_ offset: Offset) -> Bool { current?.offsets.contains(offset) == true || isAbandoned(offset) }

  /// Gives up the current parts and returns them, unless the entry is the next record of their request.
  mutating func abandon(unlessContinuedBy entry: RecordView) -> Parts? {
    guard let parts = current else { return nil }
    if entry.kind == .record, entry.offset == parts.offsets.upperBound.next, let change = TopicChange(entry),
      UInt64(change.index) == parts.count
    {
      return nil
    }
    abandoned.append(parts.offsets)
    current = nil
    return parts
  }

  mutating func add(_ part: RecordView) {
    current = Parts(
      offsets: (current?.offsets.lowerBound ?? part.offset)...part.offset,
      bytes: (current?.bytes ?? 0) &+ UInt64(part.length))
  }

  /// The last record of the request has followed. Returns its parts.
  mutating func complete() -> Parts? { current.take() }

  /// Retention has deleted the records before `first`.
  mutating func forget(before first: Offset) { abandoned.removeAll { $0.upperBound < first } }
}

// u32 count, then u64 first and u64 last of each abandoned range; then u64 first, u64 last and u64 bytes of the current
// parts, if there are any.
extension IncompleteRequests {
  func encode(into buffer: inout ByteBuffer) {
    buffer.append(littleEndian: UInt32(abandoned.count))
    for range in abandoned + (current.map { [$0.offsets] } ?? []) {
      buffer.append(littleEndian: range.lowerBound.value)
      buffer.append(littleEndian: range.upperBound.value)
    }
    if let current { buffer.append(littleEndian: current.bytes) }
  }

  init(_ reader: inout FieldReader<FormatError>, applied: Offset) throws(FormatError) {
    self.init()
    for _ in 0..<(try reader.u32()) { abandoned.append(try IncompleteRequests.range(&reader, upTo: applied)) }
    guard !reader.isAtEnd else { return }
    let parts = Parts(offsets: try IncompleteRequests.range(&reader, upTo: applied), bytes: try reader.u64())
    guard parts.offsets.upperBound == applied, parts.count <= UInt64(TopicChange.maximumRecords) else {
      throw FormatError(reason: "invalid parts of a request")
    }
    current = parts
  }

  private static func range(_ reader: inout FieldReader<FormatError>, upTo applied: Offset) throws(FormatError)
    -> ClosedRange<Offset>
  {
    let first = Offset(try reader.u64())
    let last = Offset(try reader.u64())
    guard first > .zero, first <= last, last <= applied else { throw FormatError(reason: "invalid parts of a request") }
    return first...last
  }
}
