internal import Core
internal import Raft
internal import ShardAPI

/// Validates records that arrive from other nodes, so that malformed ones get no further.
enum RecordValidator {
  /// Shards have no larger offsets, and a command with a larger one could not be applied.
  static let largestOffset = Offset.largestAssigned.value

  /// Validates the unstamped record at the start of `memory`, and returns its length.
  static func validateDraft(_ memory: UnsafeRawBufferPointer) throws(WireError) -> Int {
    guard let length = RecordView.draftLength(memory), let base = memory.baseAddress else { throw .damagedRecords }
    let record = RecordView(trusting: base)
    guard Topic.validationError(record.topic) == nil else { throw .malformedTopic }
    guard !TopicChange.isIn(record) || TopicChange(record) != nil else { throw .damagedRecords }
    return length
  }

  /// Validates the records of unstored messages, and returns them.
  static func validateUnstored(_ records: Bytes) throws(WireError) -> Bytes {
    try records.withUnsafeBytes { memory throws(WireError) in
      var at = 0
      while let base = memory.baseAddress, at < memory.count {
        let length = try validateDraft(UnsafeRawBufferPointer(rebasing: memory[at...]))
        let record = RecordView(trusting: base + at)
        guard record.flags.subtracting([.text, .json, .sender]) == .unstored, record.offset == .zero else {
          throw .contradiction
        }
        guard RaftLimits.times.contains(record.time.milliseconds) else { throw .outOfBounds }
        at += length
      }
    }
    return records
  }

  /// Validates the stamped record at the start of `memory`, and returns it.
  static func validateRecord(_ memory: UnsafeRawBufferPointer) throws(WireError) -> RecordView {
    guard case .valid = RecordView.check(memory), let base = memory.baseAddress else { throw .damagedRecords }
    let record = RecordView(trusting: base)
    guard record.kind == .record else { throw .damagedRecords }
    guard record.offset.value <= largestOffset, record.term <= RaftLimits.maximumNumber else { throw .outOfBounds }
    guard RaftLimits.times.contains(record.time.milliseconds) else { throw .outOfBounds }
    guard record.previous < record.offset else { throw .contradiction }
    return record
  }

  /// Validates a sequence of records and returns the last offset. With `isAscending` the offsets must increase, as in a
  /// log.
  @discardableResult
  static func validateAll(_ records: Bytes, isAscending: Bool) throws(WireError) -> Offset {
    try records.withUnsafeBytes { memory throws(WireError) in
      var at = 0
      var last = Offset.zero
      while at < memory.count {
        let record = try validateRecord(UnsafeRawBufferPointer(rebasing: memory[at...]))
        guard !isAscending || record.offset > last else { throw .contradiction }
        last = record.offset
        at += record.length
      }
      return last
    }
  }

  /// Splits a history into single records, which share its memory.
  static func split(_ bytes: Bytes) throws(WireError) -> [Bytes] {
    var records: [Bytes] = []
    try bytes.withUnsafeBytes { memory throws(WireError) in
      var at = 0
      while at < memory.count {
        guard records.count < WireLimits.historyRecords else { throw .tooMany }
        let length = try validateRecord(UnsafeRawBufferPointer(rebasing: memory[at...])).length
        records.append(bytes.slice(at..<at + length))
        at += length
      }
    }
    return records
  }
}
