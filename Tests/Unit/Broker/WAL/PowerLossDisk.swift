import Core
import Journal

@testable import WAL

/// A simulated disk with a page cache, whose power can be cut at any operation. After a power cut, each sector has any
/// of the contents that it had since the last sync.
final class PowerLossDisk: WALFiles {
  enum FileID: Hashable {
    case log(WALName)
    case journal(ShardID, JournalFileName)

    var isLog: Bool {
      if case .log = self { true } else { false }
    }
  }

  /// Deliberate mistakes of a writer, which the tests must detect.
  enum Mistake: CaseIterable {
    /// The files are not synced at a checkpoint.
    case filesNotSynced
    /// The log is emptied first, then the files are synced.
    case resetBeforeSync
    /// The log is synced only after the operation that depends on the sync.
    case logSyncedLate
  }

  private struct File {
    var durable: [UInt8]
    var cached: [UInt8]
    var unsynced: [(position: Int, bytes: [UInt8])] = []

    init(_ bytes: [UInt8]) {
      durable = bytes
      cached = bytes
    }

    mutating func sync() {
      for (position, bytes) in unsynced { Self.put(bytes, at: position, in: &durable) }
      unsynced = []
    }

    mutating func write(_ bytes: [UInt8], at position: Int) {
      Self.put(bytes, at: position, in: &cached)
      unsynced.append((position, bytes))
    }

    static func put(_ bytes: [UInt8], at position: Int, in file: inout [UInt8]) {
      let end = position + bytes.count
      if file.count < end { file += [UInt8](repeating: 0, count: end - file.count) }
      file.replaceSubrange(position..<end, with: bytes)
    }

    /// A failed sync is reported once. The cached data never reaches the disk, even if a later sync succeeds.
    mutating func failSync() { unsynced = [] }
  }

  static let off = DiskError(.failed, operation: "power", code: 5)

  private var files: [FileID: File] = [:]
  var pendingSyncs = (count: 0, most: 0)
  private var delayedWrites: [ShardID: DelayedWrites] = [:]
  /// Damaged logs that were quarantined.
  private(set) var quarantined: [[UInt8]] = []
  private var random: SeededGenerator
  private var delayedSyncs: [FileID] = []
  private(set) var operations = 0
  private(set) var isOff = false
  /// The number of the operation, from 1, at which the power is cut.
  var powerCutAt: Int?
  var mistake: Mistake?
  /// The number of the operation, from 1, that fails.
  var failAt: Int?

  init(seed: UInt64) { random = SeededGenerator(seed: seed) }

  func contents(_ place: FileID) -> [UInt8]? { files[place]?.cached }
  var fileIDs: [FileID] { Array(files.keys) }

  /// Changes a file while the power is off.
  func modify(_ place: FileID, _ change: (inout [UInt8]) -> Void) {
    guard var bytes = files[place]?.durable else { return }
    change(&bytes)
    files[place] = File(bytes)
  }

  /// Cuts the power and discards everything that was not synced.
  func discardUnsynced() {
    for (place, file) in files { files[place] = File(file.durable) }
    delayedWrites = [:]
  }

  /// Deletes a file while the power is off.
  func delete(_ place: FileID) { files[place] = nil }

  /// Cuts the power, if it is still on, and restores it.
  func cutPower() {
    let mode = random.below(4)
    for (_, place, file) in files.map({ ("\($0.key)", $0.key, $0.value) }).sorted(by: { $0.0 < $1.0 }) {
      let fileMode = mode == 3 ? random.below(2) : mode
      files[place] = File(fileMode == 0 ? file.durable : fileMode == 1 ? file.cached : mixedSectors(file))
    }
    isOff = false
    powerCutAt = nil
    failAt = nil
    operations = 0
    delayedSyncs = []
    delayedWrites = [:]
  }

  private func mixedSectors(_ file: File) -> [UInt8] {
    let sector = WALFormat.sector
    var result = file.durable
    for start in stride(from: 0, to: file.cached.count, by: sector) {
      let touching = file.unsynced.filter { $0.position < start + sector && $0.position + $0.bytes.count > start }
      for write in touching.prefix(random.below(touching.count + 1)) {
        let range = max(start, write.position)..<min(start + sector, write.position + write.bytes.count)
        let part = write.bytes[range.lowerBound - write.position..<range.upperBound - write.position]
        File.put(Array(part), at: range.lowerBound, in: &result)
      }
    }
    return result
  }

  // MARK: Operations

  /// Counts an operation. Returns true if the power is cut during it.
  private func countOperation(_ place: FileID, _ operation: String) throws(DiskError) -> Bool {
    if isOff { throw Self.off }
    operations += 1
    if operations == failAt {
      if operation == "sync" { files[place]?.failSync() }
      throw DiskError(.failed, operation: operation, code: 5)
    }
    isOff = operations == powerCutAt
    return isOff
  }

  /// Carries out an operation that either happens completely and durably, or not at all.
  private func performAtomically(_ place: FileID, _ operation: String, _ body: () -> Void) throws(DiskError) {
    let isLast = try countOperation(place, operation)
    if !isLast || random.below(2) == 0 { body() }
    if isLast { throw Self.off }
  }

  func write(_ place: FileID, _ bytes: [UInt8], at position: Int) throws(DiskError) {
    guard files[place] != nil else { throw missing(place) }
    let isLast = try countOperation(place, "write")
    files[place]?.write(bytes, at: position)
    if isLast { throw Self.off }
  }

  func sync(_ place: FileID) throws(DiskError) {
    guard files[place] != nil else { throw missing(place) }
    if try countOperation(place, "sync") { throw Self.off }
    switch (mistake, place) {
    case (.filesNotSynced, .journal): break
    case (.resetBeforeSync, .journal), (.logSyncedLate, .log): delayedSyncs.append(place)
    case (.resetBeforeSync, .log), (.logSyncedLate, .journal):
      files[place]?.sync()
      for place in delayedSyncs { files[place]?.sync() }
      delayedSyncs = []
    default: files[place]?.sync()
    }
  }

  func perform(_ operation: DiskOperation, of shard: ShardID) throws(DiskError) {
    let place = FileID.journal(shard, operation.file)
    switch operation {
    case .write(_, let position, let bytes): try write(place, bytes.array, at: position)
    case .sync: try sync(place)
    case .create(_, let reserve):
      try performAtomically(place, "create") { files[place] = File([UInt8](repeating: 0, count: reserve)) }
    case .reserve(_, let length):
      guard let count = files[place]?.cached.count else { throw missing(place) }
      if length > count { try write(place, [UInt8](repeating: 0, count: length - count), at: count) }
    case .truncate(_, let length), .release(_, let length):
      guard files[place] != nil else { throw missing(place) }
      try performAtomically(place, "truncate") {
        files[place] = files[place].map { File(Array($0.cached.prefix(length))) }
      }
    case .delete: try performAtomically(place, "delete") { files[place] = nil }
    case .replace(_, let header, let body):
      try performAtomically(place, "replace") { files[place] = File(header.array + body.array) }
    }
  }

  private func missing(_ place: FileID) -> DiskError {
    guard case .journal(_, let name) = place else { return DiskError(.missing, operation: "open") }
    return DiskError(.missing, operation: "open", file: name, code: 2)
  }

  // MARK: Write-ahead logs

  struct LogFile: WALFile {
    let virtualDisk: PowerLossDisk
    let id: FileID

    func readAll() throws(DiskError) -> Bytes { Bytes(virtualDisk.contents(id) ?? []) }
    func write(_ bytes: UnsafeRawBufferPointer, at position: Int) throws(DiskError) {
      try virtualDisk.write(id, [UInt8](bytes), at: position)
    }
    func sync() throws(DiskError) { try virtualDisk.sync(id) }
  }

  struct ShardDisk: WritableDisk {
    let virtualDisk: PowerLossDisk
    let shard: ShardID

    func list() throws(DiskError) -> [DiskFile] {
      virtualDisk.fileIDs.compactMap { place in
        guard case .journal(shard, let name) = place else { return nil }
        return DiskFile(name: name, size: virtualDisk.contents(place)?.count ?? 0)
      }
    }
    func read(_ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer) throws(DiskError) {}
    func perform(_ operation: DiskOperation) throws(DiskError) { try virtualDisk.perform(operation, of: shard) }
    func open(_ name: JournalFileName) {}
    func requireOpenFiles() {}
    func beginSync(_ name: JournalFileName) -> PendingSync {
      let (count, most) = virtualDisk.pendingSyncs
      virtualDisk.pendingSyncs = (count + 1, max(most, count + 1))
      return PendingSync { () throws(DiskError) in
        virtualDisk.pendingSyncs.count -= 1
        try perform(.sync(name))
      }
    }
    func startWriteback(_ name: JournalFileName) {}
    func withDelayedWrites<Result>(_ body: (inout DelayedWrites) -> Result) -> Result {
      body(&virtualDisk.delayedWrites[shard, default: DelayedWrites()])
    }
  }

  func list() throws(DiskError) -> [WALName] {
    files.keys.compactMap { place in
      if case .log(let name) = place { name } else { nil }
    }
  }

  func shards() throws(DiskError) -> [ShardID] {
    Set(files.keys.compactMap { if case .journal(let shard, _) = $0 { shard } else { nil } }).sorted()
  }

  func quarantine(_ name: WALName) throws(DiskError) -> String {
    try performAtomically(.log(name), "rename") {
      quarantined.append(files[.log(name)]?.durable ?? [])
      files[.log(name)] = nil
    }
    return "kept"
  }

  func create(_ name: WALName, length: Int, start: Bytes) throws(DiskError) -> LogFile {
    try performAtomically(.log(name), "create") {
      files[.log(name)] = File(start.array + [UInt8](repeating: 0, count: length - start.count))
    }
    return LogFile(virtualDisk: self, id: .log(name))
  }

  func open(_ name: WALName) throws(DiskError) -> LogFile { LogFile(virtualDisk: self, id: .log(name)) }

  func remove(_ name: WALName) throws(DiskError) {
    try performAtomically(.log(name), "delete") { files[.log(name)] = nil }
  }

  func disk(of shard: ShardID) throws(DiskError) -> ShardDisk { ShardDisk(virtualDisk: self, shard: shard) }
}
