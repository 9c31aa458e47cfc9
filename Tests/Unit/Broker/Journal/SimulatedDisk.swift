import Core
import Journal
import TestSupport

/// The directory of one shard in memory, with a page cache. A crash loses or tears writes that were not synced.
struct SimulatedDisk: Disk {
  struct File {
    /// The content that reads return.
    var bytes: [UInt8] = []
    /// The content that certainly survives a power cut.
    var durable: [UInt8] = []
  }

  static let sector = 512

  var files: [JournalFileName: File] = [:]
  var capacity = Int.max
  /// Makes a later operation fail with this error. `after` is the number of operations before it.
  var failing: (after: Int, error: DiskError)?
  var performed: [DiskOperation] = []
  /// Whether syncs are delayed until the next operation that needs them, as the real writer does.
  var defersSyncs = false
  private var deferredSyncs: [JournalFileName] = []

  /// What a power cut can bring back.
  private var releasedEnds: [JournalFileName: [UInt8]] = [:]

  var used: Int { files.values.reduce(0) { $0 + $1.bytes.count } }

  func list() throws(DiskError) -> [DiskFile] {
    files.map { DiskFile(name: $0.key, size: $0.value.bytes.count) }
  }

  func read(_ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer) throws(DiskError) {
    guard let file = files[name] else { throw DiskError(.missing, operation: "read", file: name) }
    guard position < file.bytes.count else { return }
    buffer.append(Array(file.bytes[position..<min(file.bytes.count, position + count)]))
  }

  mutating func perform(_ operation: DiskOperation) throws(DiskError) {
    if let (after, error) = failing {
      failing = after == 0 ? nil : (after - 1, error)
      if after == 0 { throw error }
    }
    if operation.isBarrier { try sync() }
    if defersSyncs, case .sync(let name) = operation { deferredSyncs.append(name) } else { try apply(operation) }
    performed.append(operation)
  }

  /// Performs the delayed syncs.
  mutating func sync() throws(DiskError) {
    let names = deferredSyncs
    deferredSyncs = []
    for name in names { try apply(.sync(name)) }
  }

  private mutating func apply(_ operation: DiskOperation) throws(DiskError) {
    let name = operation.file
    releasedEnds[name] = nil
    switch operation {
    case .create(_, let reserve):
      guard files[name] == nil else { throw DiskError(.failed, operation: "create", file: name) }
      try checkSpace(reserve, name)
      let zeroes = [UInt8](repeating: 0, count: reserve)
      files[name] = File(bytes: zeroes, durable: zeroes)
    case .reserve(_, let upTo):
      let missing = upTo - (files[name]?.bytes.count ?? 0)
      try checkSpace(missing, name)
      files[name]!.bytes += [UInt8](repeating: 0, count: max(0, missing))
    case .write(_, let position, let bytes):
      guard var file = files[name] else { throw DiskError(.missing, operation: "write", file: name) }
      precondition(position + bytes.count <= file.bytes.count, "the write exceeds the reserved space")
      file.bytes.replaceSubrange(position..<position + bytes.count, with: bytes.array)
      files[name] = file
    case .sync:
      guard let file = files[name] else { throw DiskError(.missing, operation: "sync", file: name) }
      files[name]!.durable = file.bytes
    case .truncate(_, let length):
      precondition(length <= files[name]!.bytes.count, "a truncation cannot extend the file")
      files[name]!.bytes.removeLast(files[name]!.bytes.count - length)
      files[name]!.durable = files[name]!.bytes
    case .release(_, let length):
      let kept = [files[name]!.bytes, files[name]!.durable].map { Array($0.prefix(length)) }
      precondition(kept[0].isSame(as: kept[1]), "a released file has unsynced writes")
      let end = Array(files[name]!.bytes[length...])
      try apply(.truncate(name, to: length))
      releasedEnds[name] = end
    case .delete: files[name] = nil
    case .replace(_, let header, let body):
      try checkSpace(header.count + body.count - (files[name]?.bytes.count ?? 0), name)
      let bytes = header.array + body.array
      files[name] = File(bytes: bytes, durable: name.isReplacedDurably ? bytes : [])
    }
  }

  private func checkSpace(_ count: Int, _ name: JournalFileName) throws(DiskError) {
    guard count <= 0 || used + count <= capacity else { throw DiskError(.noSpace, operation: "reserve", file: name) }
  }

  /// Cuts the power. Each unsynced sector has either its old or its new content.
  ///
  /// In the mark, which does not rely on whole sectors, a sector can also be new only up to some byte.
  mutating func crash(_ generator: inout TestGenerator) {
    deferredSyncs = []
    for (name, end) in releasedEnds.sorted(by: { $0.key.text < $1.key.text }) where generator.below(2) == 0 {
      files[name]?.bytes += end
      files[name]?.durable += end
    }
    releasedEnds = [:]
    for (name, file) in files.sorted(by: { $0.key.text < $1.key.text }) where !file.bytes.isSame(as: file.durable) {
      var old = file.durable
      if generator.below(2) == 0 || old.count == file.bytes.count {
        old += [UInt8](repeating: 0, count: file.bytes.count - old.count)
      }
      for start in stride(from: 0, to: old.count, by: Self.sector) {
        let range = start..<min(start + Self.sector, old.count)
        guard generator.below(2) == 0 else { continue }
        let torn =
          name == .mark && generator.below(2) == 0 ? start..<start + min(range.count, generator.below(100)) : range
        old.replaceSubrange(torn, with: file.bytes[torn])
      }
      files[name] = File(bytes: old, durable: old)
    }
  }

  /// The file system has saved the shorter lengths by itself, as it does after some seconds.
  mutating func settleReleases() { releasedEnds = [:] }

  /// Flips one bit, as on a failing disk.
  mutating func flip(_ name: JournalFileName, bit: Int) {
    files[name]!.bytes[bit / 8] ^= 1 << UInt8(bit % 8)
    files[name]!.durable = files[name]!.bytes
  }

  /// Cuts off the end of a file. If `padded` is true, the missing bytes are zeroes.
  mutating func cut(_ name: JournalFileName, to length: Int, padded: Bool) {
    var bytes = Array(files[name]!.bytes.prefix(length))
    if padded { bytes += [UInt8](repeating: 0, count: files[name]!.bytes.count - length) }
    files[name] = File(bytes: bytes, durable: bytes)
  }
}

/// A small, fast random number generator with the same sequence everywhere.
struct TestGenerator {
  private var state: UInt64
  init(seed: UInt64) { state = seed &* 0x9e37_79b9_7f4a_7c15 &+ 1 }

  mutating func below(_ bound: Int) -> Int {
    state ^= state << 13
    state ^= state >> 7
    state ^= state << 17
    return Int((state &* 0x2545_f491_4f6c_dd1d) >> 33) % bound
  }
}
