extension Bytes {
  /// For bytes that consist of whole records.
  public var recordCount: Int { withUnsafeBytes { RecordSequence(trusting: $0).count { _ in true } } }

  /// Returns the entries from `offset` on. An `erased` entry that begins before `offset` is shortened to begin there.
  public func entries(from offset: Offset) -> Bytes {
    withUnsafeBytes { memory in
      var at = 0
      for entry in RecordSequence(trusting: memory) {
        guard entry.offset < offset else { break }
        at += entry.length
        guard entry.lastOffset >= offset else { continue }
        var shortened = ByteBuffer(capacity: entry.length + count - at)
        shortened.append(erased: offset...entry.lastOffset, time: entry.time, term: entry.term)
        shortened.append(slice(at..<count))
        return shortened.freeze()
      }
      return at == 0 ? self : slice(at..<count)
    }
  }
}

extension ByteBuffer {
  /// Appends the placeholder entry for a range of erased entries.
  public mutating func append(erased offsets: ClosedRange<Offset>, time: WallTime, term: UInt64) {
    let stamp = RecordStamp(offset: offsets.lowerBound, previous: offsets.upperBound, time: time, term: term)
    ControlEntry.append(.erased, body: UnsafeRawBufferPointer(start: nil, count: 0), stamp: stamp, into: &self)
  }
}

extension [Bytes] {
  /// The offset just before the first record, where a cursor must stay until that record is delivered. Nil if there is
  /// no record.
  public var offsetBeforeFirstRecord: Offset? {
    first { !$0.isEmpty }?.withUnsafeBytes {
      Offset(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped).offset.value - 1)
    }
  }
}
