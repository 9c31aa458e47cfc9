internal import Core
internal import Feeds

// u64 start, u64 last change, i64 renewed, u64 newest before close, u8 flags (1 properties, 2 sequence, 4 closed by), then
//   properties   content type, the encoded properties, and the owner
//   sequence     bytes
//   closed by    owner and name
//   u32 count, then owner, name, u64 epoch, u64 sequence and i64 last write of each producer, sorted by owner and name
//   u32 count, then the name of each fork
// Names and bytes begin with their length as u16.

private let hasProperties: UInt8 = 1
private let hasSequence: UInt8 = 2
private let hasClosedBy: UInt8 = 4

extension DurableStream {
  func encode(into buffer: inout ByteBuffer) {
    buffer.append(littleEndian: start.value)
    buffer.append(littleEndian: lastChange.value)
    buffer.append(littleEndian: renewed.milliseconds)
    buffer.append(littleEndian: newestBeforeClose?.value ?? .max)
    buffer.append((properties != nil ? hasProperties : 0) | (sequence != nil ? hasSequence : 0) | (closedBy != nil ? hasClosedBy : 0))
    if let properties {
      buffer.append(field: properties.contentType)
      properties.encode(into: &buffer)
      buffer.append(field: owner)
    }
    if let sequence { buffer.append(field: sequence) }
    closedBy?.encode(into: &buffer)
    buffer.append(littleEndian: UInt32(producers.count))
    for (key, progress) in producers.sorted(by: { $0.key.precedes($1.key) }) {
      key.encode(into: &buffer)
      buffer.append(littleEndian: progress.epoch)
      buffer.append(littleEndian: progress.sequence)
      buffer.append(littleEndian: progress.lastWrite.milliseconds)
    }
    buffer.append(littleEndian: UInt32(forks.count))
    for fork in forks { buffer.append(field: fork) }
  }

  init(_ reader: inout FieldReader<FormatError>) throws(FormatError) {
    self.init()
    start = Offset(try reader.u64())
    lastChange = Offset(try reader.u64())
    renewed = try reader.time()
    let newest = try reader.u64()
    newestBeforeClose = newest == .max ? nil : Offset(newest)
    let flags = try reader.u8()
    if flags & hasProperties != 0 {
      let contentType = try reader.copiedField()
      properties = try StreamProperties(&reader, contentType: contentType)
      guard properties != nil else { throw FormatError(reason: "unknown properties of a stream") }
      owner = try reader.copiedField()
    }
    if flags & hasSequence != 0 { sequence = try reader.copiedField() }
    if flags & hasClosedBy != 0 { closedBy = ProducerKey(owner: try reader.copiedField(), name: try reader.copiedField()) }
    for _ in 0..<(try reader.u32()) {
      let key = ProducerKey(owner: try reader.copiedField(), name: try reader.copiedField())
      producers[key] = ProducerProgress(epoch: try reader.u64(), sequence: try reader.u64(), lastWrite: try reader.time())
    }
    for _ in 0..<(try reader.u32()) { forks.append(try reader.copiedField()) }
  }
}

extension DurableStream.ProducerKey {
  fileprivate func precedes(_ other: Self) -> Bool { owner == other.owner ? name.precedes(other.name) : owner.precedes(other.owner) }

  fileprivate func encode(into buffer: inout ByteBuffer) {
    buffer.append(field: owner)
    buffer.append(field: name)
  }
}
