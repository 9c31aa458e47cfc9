internal import Core

/// Memory for rendered messages, shared by all audience streams of one format.
///
/// Messages are stored one after another in chunks, so that consecutive messages of an audience are adjacent and can be
/// sent in one write. A chunk counts the stream parts that refer to it, and is reused when there are none left. It is
/// confined to its event loop, so the counts are not atomic.
struct RenderArena {
  static let chunkSize = 128 << 10
  /// A larger message gets its own chunk.
  static let largestShared = 16 << 10
  /// The number of empty chunks that are kept for reuse.
  static let keptChunks = 4
  /// The number of empty `AudienceStream.Contents` that are kept for reuse.
  static let keptContents = 256

  struct Chunk {
    var memory: UnsafeMutableRawPointer
    var capacity: Int
    var used: Int
    var references: Int
  }

  private(set) var chunks: [Chunk] = []
  private var vacant: [Int] = []
  private var spare: [Int] = []
  private var current = -1
  var spareContents: [AudienceStream.Contents] = []

  /// The location of rendered bytes, and the chunk that contains them.
  struct Piece {
    var start: UnsafeRawPointer
    var count: Int
    var chunk: Int
  }

  var allocatedBytes: Int { chunks.reduce(0) { $0 + $1.capacity } }

  /// Copies the bytes into the current chunk. The caller must retain the piece's chunk within this turn.
  mutating func store(_ bytes: UnsafeRawBufferPointer) -> Piece {
    let count = bytes.count
    let chunk = chunkWithSpace(for: count)
    let start = chunks[chunk].memory + chunks[chunk].used
    if let source = bytes.baseAddress { start.copyMemory(from: source, byteCount: count) }
    chunks[chunk].used += count
    return Piece(start: UnsafeRawPointer(start), count: count, chunk: chunk)
  }

  mutating func retain(_ chunk: Int) {
    chunks[chunk].references += 1
  }

  mutating func release(_ chunk: Int) {
    chunks[chunk].references -= 1
    if chunks[chunk].references == 0 { recycle(chunk) }
  }

  private mutating func chunkWithSpace(for count: Int) -> Int {
    if count > Self.largestShared { return allocateChunk(capacity: count) }
    if current < 0 || chunks[current].capacity - chunks[current].used < count {
      if current >= 0, chunks[current].references == 0 {
        chunks[current].used = 0
        if chunks[current].capacity >= count { return current }
      }
      current = spare.popLast() ?? allocateChunk(capacity: Self.chunkSize)
    }
    return current
  }

  private mutating func allocateChunk(capacity: Int) -> Int {
    let chunk = Chunk(
      memory: .allocate(byteCount: max(capacity, 1), alignment: 64), capacity: capacity, used: 0, references: 0)
    if let index = vacant.popLast() {
      chunks[index] = chunk
      return index
    }
    chunks.append(chunk)
    return chunks.count - 1
  }

  private mutating func recycle(_ index: Int) {
    chunks[index].used = 0
    if index == current { return }
    if chunks[index].capacity == Self.chunkSize, spare.count < Self.keptChunks {
      spare.append(index)
      return
    }
    chunks[index].memory.deallocate()
    chunks[index].capacity = 0
    vacant.append(index)
  }

  /// Frees all memory. Call it once, when the event loop ends.
  mutating func freeAll() {
    for chunk in chunks where chunk.capacity > 0 { chunk.memory.deallocate() }
    chunks.removeAll()
  }
}
