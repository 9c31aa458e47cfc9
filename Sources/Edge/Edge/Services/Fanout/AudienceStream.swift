internal import Core
internal import EdgeKit

/// The rendered messages for an audience as one stream of bytes. A position is the number of bytes that were ever
/// appended before it.
///
/// Parts that all members have received are freed. The stream of an audience whose members all keep up holds no memory
/// between turns.
struct AudienceStream {
  /// Special values of `Mark.shard`, for marks that have no position in a shard's log.
  static let heartbeat = -1
  static let unstored = -2

  fileprivate struct Part {
    var start: UnsafeRawPointer
    var count: Int
    var chunk: Int
    var position: UInt64
  }

  /// The end of a message, and its position in the log.
  fileprivate struct Mark {
    var end: UInt64
    var shard: Int32
    /// If true, the mark ends no message. It only advances the cursor after a shard has split.
    var isExtra = false
    var offset: Offset
  }

  /// The storage of a stream that is not empty. `RenderArena` recycles these objects between streams, so that
  /// delivering a message allocates nothing.
  final class Contents {
    /// Larger contents are freed instead.
    fileprivate static let keptCapacity = 2048

    fileprivate var start: UInt64 = 0
    fileprivate var oldestUnsent: WallTime?
    fileprivate var hasUnstored = false
    fileprivate var parts: [Part] = []
    fileprivate var marks: [Mark] = []
    /// The audience's cursor at `start`, in the order of its shards.
    fileprivate var base: [Offset] = []
  }

  private(set) var end: UInt64 = 0
  private var contents: Contents?
  private var parts: [Part] { contents?.parts ?? [] }
  private var marks: [Mark] { contents?.marks ?? [] }

  /// When the shard's leader accepted the oldest message that some members have not been sent.
  var oldestUnsent: WallTime? {
    get { contents?.oldestUnsent }
    set { contents?.oldestUnsent = newValue }
  }

  private var start: UInt64 { contents?.start ?? end }
  var isEmpty: Bool { start == end }
  var byteCount: Int { Int(end - start) }
  var markCount: Int { contents?.marks.count ?? 0 }
  var hasUnstored: Bool { contents?.hasUnstored ?? false }

  /// Stores the audience's cursor before the first bytes are appended to an empty stream.
  @inline(__always) mutating func begin(shards count: Int, arena: inout RenderArena, _ offset: (Int) -> Offset) {
    let contents = contents ?? arena.spareContents.popLast() ?? Contents()
    self.contents = contents
    contents.base.clear()
    contents.hasUnstored = false
    for index in 0..<count { contents.base.append(offset(index)) }
    contents.start = end
    contents.oldestUnsent = nil
  }

  mutating func append(_ piece: RenderArena.Piece, arena: inout RenderArena) {
    guard piece.count > 0 else { return }
    guard let contents else { preconditionFailure("the stream has not begun") }
    let last = contents.parts.count - 1
    if last >= 0, contents.parts[last].chunk == piece.chunk,
      contents.parts[last].start + contents.parts[last].count == piece.start
    {
      contents.parts[last].count += piece.count
    } else {
      arena.retain(piece.chunk)
      contents.parts.append(Part(start: piece.start, count: piece.count, chunk: piece.chunk, position: end))
    }
    end += UInt64(piece.count)
  }

  /// Marks the end of a message.
  mutating func mark(shard: Int, offset: Offset) {
    contents?.marks.append(Mark(end: end, shard: Int32(shard), offset: offset))
    if shard == Self.unstored { contents?.hasUnstored = true }
  }

  /// Updates the marks after a shard has split. `sources[i]` is the index that the audience's shard `i`, or its parent,
  /// had before the split. `cursor` is the cursor at the end of the stream.
  mutating func renumberShards(from sources: [Int], cursor: [Offset]) {
    guard let contents else { return }
    contents.base = sources.map { contents.base[$0] }
    contents.marks = contents.marks.flatMap { mark -> [Mark] in
      guard mark.shard >= 0 else { return [mark] }
      let halves = sources.indices.filter { sources[$0] == mark.shard }
      return halves.map {
        Mark(end: mark.end, shard: Int32($0), isExtra: mark.isExtra || $0 != halves.first, offset: mark.offset)
      }
    }
    contents.marks += cursor.indices.map { Mark(end: end, shard: Int32($0), isExtra: true, offset: cursor[$0]) }
  }

  /// Fills `vectors` with the bytes from `position` on. Returns the number of vectors and of bytes.
  func gather(from position: UInt64, into vectors: UnsafeMutableBufferPointer<OutputPart>) -> (count: Int, bytes: Int) {
    guard let contents else { return (0, 0) }
    var index = contents.parts.count <= 1 ? 0 : max(0, contents.parts.lowerBound { $0.position <= position } - 1)
    var filled = 0
    var bytes = 0
    while index < contents.parts.count, filled < vectors.count {
      let part = contents.parts[index]
      let skip = position > part.position ? Int(position - part.position) : 0
      vectors[filled] = OutputPart(start: part.start + skip, count: part.count - skip)
      bytes += part.count - skip
      filled += 1
      index += 1
    }
    return (filled, bytes)
  }

  /// The end of the message that contains `position`, or `position` itself if it is between two messages.
  func messageEnd(at position: UInt64) -> UInt64 {
    if position == start { return position }
    let index = marks.lowerBound { $0.end < position }
    return index < marks.count ? marks[index].end : end
  }

  /// The number of messages that end after `position`.
  func messages(from position: UInt64) -> Int {
    marks.reduce(0) { $0 + ($1.end > position && $1.shard != Self.heartbeat && !$1.isExtra ? 1 : 0) }
  }

  func unstoredMessages(from position: UInt64) -> Int {
    hasUnstored && position < end ? marks.count { $0.end > position && $0.shard == Self.unstored } : 0
  }

  /// The cursor of a member that has received everything before `position`, which is the end of a message.
  func cursor(at position: UInt64) -> [Offset] {
    var cursor = contents?.base ?? []
    for mark in marks where mark.end <= position && mark.shard >= 0 { cursor[Int(mark.shard)] = mark.offset }
    return cursor
  }

  /// Calls `body` for each piece of memory in `range`. This is how the rest of a partly sent message is found.
  func forEachPiece(in range: Range<UInt64>, _ body: (RenderArena.Piece) -> Void) {
    for part in parts {
      let from = max(range.lowerBound, part.position)
      let to = min(range.upperBound, part.position + UInt64(part.count))
      if from < to {
        body(RenderArena.Piece(start: part.start + Int(from - part.position), count: Int(to - from), chunk: part.chunk))
      }
    }
  }

  func copy(of range: Range<UInt64>) -> SharedBody {
    var bytes = ByteBuffer(capacity: range.count)
    forEachPiece(in: range) { bytes.append(UnsafeRawBufferPointer(start: $0.start, count: $0.count)) }
    return SharedBody(bytes.freeze())
  }

  /// Frees everything before `position`, which is the lowest position of all members.
  mutating func trim(to position: UInt64, arena: inout RenderArena) {
    guard position > start, let contents else { return }
    if position == end {
      for index in contents.parts.indices { arena.release(contents.parts[index].chunk) }
      contents.parts.clear()
      contents.marks.clear()
      let isSmall = max(contents.parts.capacity, contents.marks.capacity) <= Contents.keptCapacity
      if isSmall, arena.spareContents.count < RenderArena.keptContents { arena.spareContents.append(contents) }
      self.contents = nil
      return
    }
    var keptFrom = 0
    while keptFrom < contents.parts.count,
      contents.parts[keptFrom].position + UInt64(contents.parts[keptFrom].count) <= position
    {
      arena.release(contents.parts[keptFrom].chunk)
      keptFrom += 1
    }
    contents.parts.removeFirst(keptFrom)
    var passed = 0
    while passed < contents.marks.count, contents.marks[passed].end <= position {
      if contents.marks[passed].shard >= 0 {
        contents.base[Int(contents.marks[passed].shard)] = contents.marks[passed].offset
      }
      passed += 1
    }
    contents.marks.removeFirst(passed)
    contents.start = position
  }
}
