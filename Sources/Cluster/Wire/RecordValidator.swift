internal import Core
internal import Raft
internal import ShardAPI

/// Validates records that arrive from other nodes, so that malformed ones get no further.
enum RecordValidator {
  /// Shards have no larger offsets, and a command with a larger one could not be applied.
  static let largestOffset = Offset.largestAssigned.value

  /// Validates the unstamped record at the start of `memory`, and returns its length.
  static func validateDraft(_ memory: RawSpan) throws(WireError) -> Int {
    guard let record = RecordSpan(checking: memory) else { throw .damagedRecords }
    try validateContent(of: record)
    return record.length
  }

  @inline(__always) private static func validateContent(of record: RecordSpan) throws(WireError) {
    guard Topic.validationError(record.topic) == nil else { throw .malformedTopic }
    guard !TopicChange.isIn(record.view) || TopicChange(record.view) != nil else { throw .damagedRecords }
  }

  /// Validates the records of unstored messages, and returns them.
  static func validateUnstored(_ records: Bytes) throws(WireError) -> Bytes {
    let memory = records.bytes
    var at = 0
    while at < memory.byteCount {
      guard let record = RecordSpan(checking: memory.extracting(at..<memory.byteCount)) else { throw .damagedRecords }
      try validateContent(of: record)
      guard record.flags.subtracting([.text, .json, .sender]) == .unstored, record.offset == .zero else {
        throw .contradiction
      }
      guard RaftLimits.times.contains(record.time.milliseconds) else { throw .outOfBounds }
      at += record.length
    }
    return records
  }

  /// Validates the stamped record at the start of `memory`.
  static func validateRecord(_ memory: RawSpan) throws(WireError) -> (offset: Offset, length: Int) {
    guard case .valid(let length) = EntryCheck(memory), let record = EntryHeader(memory), record.kind == .record
    else { throw .damagedRecords }
    guard record.offset.value <= largestOffset, record.term <= RaftLimits.maximumNumber else { throw .outOfBounds }
    guard RaftLimits.times.contains(record.time.milliseconds) else { throw .outOfBounds }
    guard record.previous < record.offset else { throw .contradiction }
    return (record.offset, length)
  }

  /// Validates a sequence of records and returns the last offset. With `isAscending` the offsets must increase, as in a
  /// log.
  @discardableResult
  static func validateAll(_ records: Bytes, isAscending: Bool) throws(WireError) -> Offset {
    let memory = records.bytes
    var at = 0
    var last = Offset.zero
    while at < memory.byteCount {
      let record = try validateRecord(memory.extracting(at..<memory.byteCount))
      guard !isAscending || record.offset > last else { throw .contradiction }
      last = record.offset
      at += record.length
    }
    return last
  }

  /// Splits a history into single records, which share its memory.
  static func split(_ bytes: Bytes) throws(WireError) -> [Bytes] {
    let memory = bytes.bytes
    var records: [Bytes] = []
    var at = 0
    while at < memory.byteCount {
      guard records.count < WireLimits.historyRecords else { throw .tooMany }
      let length = try validateRecord(memory.extracting(at..<memory.byteCount)).length
      records.append(bytes.slice(at..<at + length))
      at += length
    }
    return records
  }
}
