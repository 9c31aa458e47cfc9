internal import Core

/// In a leaf of an index by topic, a row names a record of the segment, or a run of entries that ends with `offset`. In an
/// inner node, it has the key and the offset of a child's first row, and the place of that child in the index.
struct IndexRow {
  var key = TopicKey()
  var offset = Offset.zero
  var position = 0
  var length = 0
}

/// An index by topic cannot be used: it is damaged, belongs to another file, or cannot be read.
struct TopicIndexError: Error {
  /// Whether the cause is a temporary shortage of resources, so that the index may be intact.
  var isPassing = false
}

/// The start of an index by topic. Its nodes follow: all leaves in order, then the inner nodes, and the root last.
///
/// ```
///  node  u32  CRC-32C of the rows, begun with `checksumSeed`
///        rows
///  row   u8   0 for the key of the previous row; else 1 + the number of levels, and a u32 for each
///        the offset and the position as LEB128; with the same key, their distance from those of the previous row
///        the length as LEB128
/// ```
struct TopicIndexHeader {
  static var size: Int { ChecksummedFile.headerSize + 44 }
  private static var magic: StaticString { "TIDETOPC" }

  /// See `TopicIndexPart.identity`.
  var identity: UInt64
  var hasher: TopicHasher
  /// Offsets are stored as their distance from this one.
  var base: Offset
  /// The number of levels above the leaves.
  var depth = 0
  var leafCount = 0
  var root = IndexRow()

  /// A node that is intact but comes from another index, or from another place of this one, has a wrong checksum.
  func checksumSeed(at position: Int) -> UInt32 {
    UInt32(truncatingIfNeeded: identity ^ hasher.seed) &+ UInt32(truncatingIfNeeded: position)
  }

  var encoded: Bytes {
    var buffer = ByteBuffer(capacity: Self.size)
    ChecksummedFile.begin(Self.magic, into: &buffer)
    for number in [identity, hasher.seed, base.value] { buffer.append(littleEndian: number) }
    buffer.append(littleEndian: hasher.mask)
    for number in [depth, leafCount, root.position, root.length] {
      buffer.append(littleEndian: UInt32(number))
    }
    ChecksummedFile.seal(&buffer)
    return buffer.freeze()
  }

  static func decode(_ bytes: UnsafeRawBufferPointer) throws(TopicIndexError) -> TopicIndexHeader {
    guard bytes.count == size, let body = ChecksummedFile.open(magic, bytes) else { throw TopicIndexError() }
    func count(_ number: Int) -> Int { Int(body.number(28 + 4 * number, UInt32.self)) }
    return TopicIndexHeader(
      identity: body.number(0), hasher: TopicHasher(seed: body.number(8), mask: body.number(24, UInt32.self)),
      base: Offset(body.number(16)), depth: count(0), leafCount: count(1),
      root: IndexRow(position: count(2), length: count(3)))
  }
}

/// Decodes the rows of one node, whose bytes must stay valid.
struct IndexNodeDecoder {
  static var checksumSize: Int { 4 }

  private let bytes: UnsafeRawBufferPointer
  private let base: Offset
  private var at = Self.checksumSize
  private var row = IndexRow()

  init(_ bytes: UnsafeRawBufferPointer, at position: Int, in header: TopicIndexHeader) throws(TopicIndexError) {
    guard bytes.count >= Self.checksumSize else { throw TopicIndexError() }
    let rows = UnsafeRawBufferPointer(rebasing: bytes[Self.checksumSize...])
    guard CRC32C.of(rows, continuing: header.checksumSeed(at: position)) == bytes.number(0, UInt32.self) else {
      throw TopicIndexError()
    }
    self.bytes = bytes
    base = header.base
  }

  mutating func next() throws(TopicIndexError) -> IndexRow? {
    guard at < bytes.count else { return nil }
    let levels = Int(bytes[at]) - 1
    at += 1
    if levels >= 0 {
      guard levels <= TopicKey.levelCount, at + 4 * levels <= bytes.count else { throw TopicIndexError() }
      row = IndexRow(offset: base)
      for level in 0..<levels { row.key.set(level, to: bytes.number(at + 4 * level, UInt32.self)) }
      at += 4 * levels
    }
    row.offset = Offset(row.offset.value &+ (try number()))
    row.position += Int(try number(atMost: UInt64(UInt32.max)))
    row.length = Int(try number(atMost: UInt64(UInt32.max)))
    return row
  }

  @inline(__always) private mutating func number(atMost limit: UInt64 = .max) throws(TopicIndexError) -> UInt64 {
    var value: UInt64 = 0
    var shift: UInt64 = 0
    while at < bytes.count, shift < 64 {
      let byte = bytes[at]
      at += 1
      value |= UInt64(byte & 0x7f) &<< shift
      if byte < 0x80, value <= limit { return value }
      if byte < 0x80 { break }
      shift += 7
    }
    throw TopicIndexError()
  }
}

/// Encodes an index from its rows, which must come in the order of their keys and offsets.
struct TopicIndexEncoder: ~Copyable {
  private var header: TopicIndexHeader
  private let nodeBytes: Int
  private var buffer: ByteBuffer
  /// A row for each complete node of the level that is being written, and one for the node that is not complete.
  private var nodes: [IndexRow] = []
  private var node = IndexRow()
  private var rowsInNode = 0
  private var previous = IndexRow()

  init(_ header: TopicIndexHeader, nodeBytes: Int, capacity: Int) {
    self.header = header
    self.nodeBytes = nodeBytes
    buffer = ByteBuffer(capacity: capacity)
    buffer.append(header.encoded)
  }

  mutating func add(_ row: IndexRow) {
    if rowsInNode == 0 {
      node = IndexRow(key: row.key, offset: row.offset, position: buffer.count)
      buffer.append(littleEndian: UInt32(0))
    }
    if rowsInNode > 0, row.key == previous.key {
      buffer.append(UInt8(0))
    } else {
      let levels = row.key.usedLevels
      buffer.append(UInt8(levels + 1))
      for level in 0..<levels { buffer.append(littleEndian: row.key[level]) }
      previous = IndexRow(offset: header.base)
    }
    append(row.offset.value - previous.offset.value)
    append(UInt64(row.position - previous.position))
    append(UInt64(row.length))
    previous = row
    rowsInNode += 1
    // With one row in each node, the next level would be as large as this one.
    if rowsInNode > 1, buffer.count - node.position >= nodeBytes { endNode() }
  }

  /// There must be at least one row.
  mutating func finish() -> Bytes {
    endNode()
    header.leafCount = nodes.count
    while nodes.count > 1 {
      for child in exchange(&nodes, with: []) { add(child) }
      endNode()
      header.depth += 1
    }
    header.root = nodes[0]
    header.encoded.withUnsafeBytes { buffer.replace(0..<TopicIndexHeader.size, with: $0) }
    return buffer.withUnsafeBytes { Bytes(copying: $0) }
  }

  private mutating func endNode() {
    guard rowsInNode > 0 else { return }
    rowsInNode = 0
    node.length = buffer.count - node.position
    let (start, seed) = (node.position + IndexNodeDecoder.checksumSize, header.checksumSeed(at: node.position))
    let checksum = buffer.withUnsafeBytes {
      CRC32C.of(UnsafeRawBufferPointer(rebasing: $0[start...]), continuing: seed)
    }
    buffer.store(littleEndian: checksum, at: node.position)
    nodes.append(node)
  }

  @inline(__always) private mutating func append(_ number: UInt64) {
    var rest = number
    while rest >= 0x80 {
      buffer.append(UInt8(truncatingIfNeeded: rest) | 0x80)
      rest >>= 7
    }
    buffer.append(UInt8(truncatingIfNeeded: rest))
  }
}
