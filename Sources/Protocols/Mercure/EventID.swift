internal import Core
internal import EdgeKit
internal import ShardAPI

/// The IDs of Mercure updates. An update has the ID that its publisher gave it, or else `urn:tidings:` followed by the
/// cursor after it. An update with several topics has no single position, so it gets a random ID instead.
enum EventID {
  static let earliest = Bytes("earliest")
  static let rule = """
    'id' must have at most \(MercureLimits.idBytes) printable ASCII characters, without spaces at its ends. It cannot be \
    'earliest', or begin with '#' or 'urn:tidings:'.
    """
  private static let cursorMark = Array("urn:tidings:".utf8)

  /// Whether a publisher may choose this ID. It must survive the header `Last-Event-ID`, which has no character
  /// encoding, and loses spaces at its ends.
  static func isOfPublisher(_ id: RawSpan) -> Bool {
    guard (1...MercureLimits.idBytes).contains(id.byteCount), EventType.isOneLine(id) else { return false }
    guard id.endOfRun(from: 0, { $0 < 0x80 }) == id.byteCount else { return false }
    guard !id.byte(at: 0).isOne(of: "# "), !id.byte(at: id.byteCount - 1).isOne(of: " ") else { return false }
    let reserved = earliest
    return !id.has(cursorMark, at: 0) && !id.isEqual(to: reserved.bytes)
  }

  static func append(_ position: Position, in cluster: ClusterID, into buffer: inout ByteBuffer) {
    buffer.append(cursorMark)
    Cursor.writePrefix(cluster, into: &buffer)
    Cursor.write(position.shard, position.offset, into: &buffer)
  }

  static func of(_ position: Position, in cluster: ClusterID) -> Bytes {
    var buffer = ByteBuffer()
    append(position, in: cluster, into: &buffer)
    return buffer.freeze()
  }

  /// Nil for any other ID.
  static func cursor(in id: Bytes) -> ClientCursor? {
    guard id.bytes.has(cursorMark, at: 0) else { return nil }
    return try? ClientCursor(parsingAfterValues: id.slice(cursorMark.count..<id.count).text)
  }

  /// A UUID of version 4 (RFC 9562).
  static func makeUUID(_ edge: EdgeContext) -> Bytes {
    let high = edge.randomNumber() & ~0xf000 | 0x4000
    let low = edge.randomNumber() >> 2 | 1 << 63
    func digits(_ count: Int, of number: UInt64) -> Substring { String(number | 1 << 60, radix: 16).suffix(count) }
    let groups = [
      digits(8, of: high >> 32), digits(4, of: high >> 16), digits(4, of: high), digits(4, of: low >> 48),
      digits(12, of: low),
    ]
    return Bytes("urn:uuid:" + groups.joined(separator: "-"))
  }
}

extension RecordView {
  func has(id: Bytes) -> Bool {
    var isFound = false
    MessageProperties.forEachValue(named: Update.Property.id, in: span) {
      if $0.isEqual(to: id.bytes) { isFound = true }
    }
    return isFound
  }
}
