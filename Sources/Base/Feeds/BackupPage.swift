public import Core

/// A part of one shard's state or messages, as `GET /v1/backup` returns it.
///
/// ```
/// u64 cluster, the shard map and the node's release, each after its u16 length, u64 start, u64 end, u8 has more, content
/// ```
public struct BackupPage: Sendable {
  /// About the size of the content, unless it is one larger record. A broker needs about a millisecond for a page.
  public static let contentBytes = 256 << 10

  public var cluster: ClusterID
  public var shardMap: ShardMap
  public var release: String
  /// Retention has deleted the messages up to this offset. 0 if the page does not say.
  public var start: Offset
  /// The offset of the state, or the offset after which the next page of messages begins.
  public var end: Offset
  /// Whether more of the state follows.
  public var hasMore: Bool
  /// A part of a snapshot, or complete records.
  public var content: Bytes

  public init(
    cluster: ClusterID, shardMap: ShardMap, release: String, start: Offset, end: Offset, hasMore: Bool, content: Bytes
  ) {
    self.cluster = cluster
    self.shardMap = shardMap
    self.release = release
    self.start = start
    self.end = end
    self.hasMore = hasMore
    self.content = content
  }

  public func encode(into buffer: inout ByteBuffer) {
    buffer.append(littleEndian: cluster.value)
    buffer.append(counted: Bytes(shardMap.text))
    buffer.append(counted: Bytes(release))
    buffer.append(littleEndian: start.value)
    buffer.append(littleEndian: end.value)
    buffer.append(UInt8(hasMore ? 1 : 0))
    buffer.append(content)
  }

  /// Returns nil if the bytes are not a page.
  public init?(decoding bytes: Bytes) {
    var reader = FieldReader<TruncatedPage>(bytes.bytes)
    do {
      cluster = ClusterID(try reader.u64())
      shardMap = try ShardMap(text: reader.counted().text)
      release = try reader.counted().text
      start = Offset(try reader.u64())
      end = Offset(try reader.u64())
      hasMore = try reader.u8() != 0
    } catch { return nil }
    content = bytes.slice(reader.byteOffset..<bytes.count)
  }
}

private struct TruncatedPage: FieldReaderError {
  static let truncated = TruncatedPage()
}

extension ByteBuffer {
  /// Appends a 16-bit length and the bytes.
  public mutating func append(counted bytes: Bytes) {
    precondition(bytes.count <= 0xffff, "a field is longer than 65,535 bytes")
    append(littleEndian: UInt16(bytes.count))
    append(bytes)
  }
}

extension FieldReader {
  /// Reads a 16-bit length and the bytes after it.
  @_lifetime(self: copy self)
  public mutating func counted() throws(Failure) -> Bytes {
    let count = Int(try u16())
    return Bytes(copying: bytes.extracting(try skip(count)))
  }
}
