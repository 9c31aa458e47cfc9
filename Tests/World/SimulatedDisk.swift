internal import Core
internal import GroupLogs
internal import Journal

/// The data directory of a broker: the files of all shards, the group log and its mark. The disk can be full, fail, be damaged, and stop in
/// the middle of any operation.
final class SimulatedDisk: GroupLogFiles {
  var shardFiles: [SimulatedFiles<JournalFileName>]
  var logFiles = SimulatedFiles<GroupLogName>()
  /// By shard. They are in the memory of the process.
  fileprivate var delayedWrites: [Int: DelayedWrites] = [:]
  var isFull = false
  /// The next sync fails. A power cut can then lose what it did not sync.
  var failsSync = false
  /// The number of operations until the process or the power stops, in the middle of the next one.
  private var operationsLeft: Int?
  private(set) var isOff = false
  private var random = SeededGenerator(seed: 0)

  init(shards: Int) { shardFiles = (0..<shards).map { _ in SimulatedFiles() } }

  /// Returns another disk with the same files.
  func copy() -> SimulatedDisk {
    let copy = SimulatedDisk(shards: shardFiles.count)
    copy.shardFiles = shardFiles
    copy.logFiles = logFiles
    return copy
  }

  /// Whether the log of the shard was not created completely yet. Its mark is created last.
  func isNewLog(_ shard: Int) -> Bool { !shardFiles[shard].names.contains(.mark) }

  /// Makes the disk stop after this number of operations.
  func scheduleStop(after operations: Int, seed: UInt64) {
    operationsLeft = operations
    random = SeededGenerator(seed: seed)
  }

  /// Cancels the stop that `scheduleStop(after:seed:)` has planned, because there were fewer operations.
  func cancelStop() { operationsLeft = nil }

  /// Starts the disk again. After a power cut, any part of the data that was not synced is lost.
  func restart(afterPowerLoss: Bool, _ random: inout SeededGenerator) {
    operationsLeft = nil
    isOff = false
    failsSync = false
    delayedWrites = [:]
    guard afterPowerLoss else { return }
    // Half of the time all of it is lost, or all is kept. Otherwise this is decided for each sector.
    let share = [0, 0, 100, 50, 80, 20][random.below(6)]
    for shard in shardFiles.indices { shardFiles[shard].losePower(keeping: share, &random) }
    logFiles.losePower(keeping: share, &random)
  }

  // MARK: Operations

  static let offError = DiskError(.failed, operation: "power", code: 5)

  /// Counts an operation. Returns true if the disk stops during it.
  private func countOperation() throws(DiskError) -> Bool {
    if isOff { throw Self.offError }
    guard let left = operationsLeft else { return false }
    operationsLeft = left - 1
    isOff = left <= 0
    return isOff
  }

  /// Performs an operation that takes effect completely or not at all.
  func performAtomically(_ body: () -> Void) throws(DiskError) {
    let isLast = try countOperation()
    if !isLast || random.below(2) == 0 { body() }
    if isLast { throw Self.offError }
  }

  /// Writes everything, or only the first sectors if the disk stops.
  func write<Name>(_ files: inout SimulatedFiles<Name>, _ name: Name, at position: Int, _ bytes: UnsafeRawBufferPointer) throws(DiskError) {
    let isLast = try countOperation()
    guard isLast else { return files.write(name, at: position, bytes) }
    let sector = SimulatedFiles<Name>.sector
    let end = (position / sector + random.below(bytes.count / sector + 2)) * sector
    files.write(name, at: position, UnsafeRawBufferPointer(rebasing: bytes.prefix(max(0, end - position))))
    throw Self.offError
  }

  func sync<Name>(_ files: inout SimulatedFiles<Name>, _ name: Name) throws(DiskError) {
    if try countOperation() { throw Self.offError }
    if failsSync {
      failsSync = false
      files.failSync(name)
      throw DiskError(.failed, operation: "sync", code: 5)
    }
    files.sync(name)
  }

  // MARK: Group logs

  struct LogFile: GroupLogFile {
    let disk: SimulatedDisk
    let name: GroupLogName

    func readAll() throws(DiskError) -> Bytes {
      var buffer = ByteBuffer()
      guard disk.logFiles.read(name, at: 0, count: .max / 2, into: &buffer) else { throw DiskError(.missing, operation: "read", code: 2) }
      return buffer.freeze()
    }

    func write(_ bytes: UnsafeRawBufferPointer, at position: Int) throws(DiskError) {
      try disk.write(&disk.logFiles, name, at: position, bytes)
    }

    func sync() throws(DiskError) { try disk.sync(&disk.logFiles, name) }
  }

  func list() throws(DiskError) -> [GroupLogName] { logFiles.names }

  func create(_ name: GroupLogName, length: Int, start: Bytes) throws(DiskError) -> LogFile {
    if isFull { throw DiskError(.noSpace, operation: "create", code: 28) }
    try performAtomically { logFiles.put(name, start.array + [UInt8](repeating: 0, count: length - start.count)) }
    return LogFile(disk: self, name: name)
  }

  func open(_ name: GroupLogName) throws(DiskError) -> LogFile { LogFile(disk: self, name: name) }
  func remove(_ name: GroupLogName) throws(DiskError) { try performAtomically { logFiles.remove(name) } }

  func quarantine(_ name: GroupLogName) throws(DiskError) -> String {
    try remove(name)
    return name.text + ".damaged"
  }

  func shards() throws(DiskError) -> [ShardID] { shardFiles.indices.map { ShardID($0) } }
  func disk(of shard: ShardID) throws(DiskError) -> SimulatedDirectory { SimulatedDirectory(disk: self, shard: shard.index) }
}

/// The directory of one shard on the disk of its broker.
struct SimulatedDirectory: WritableDisk {
  let disk: SimulatedDisk
  let shard: Int

  private var files: SimulatedFiles<JournalFileName> { disk.shardFiles[shard] }

  func list() throws(DiskError) -> [DiskFile] { files.names.map { DiskFile(name: $0, size: files.size(of: $0) ?? 0) } }

  func read(_ name: JournalFileName, at position: Int, count: Int, into buffer: inout ByteBuffer) throws(DiskError) {
    let start = position - buffer.count
    guard files.read(name, at: position, count: count, into: &buffer) else { throw DiskError(.missing, operation: "read", file: name) }
    disk.delayedWrites[shard]?.part(in: position..<position + count, of: name)?.apply(to: &buffer, readFrom: start)
  }

  func withDelayedWrites<Result>(_ body: (inout DelayedWrites) -> Result) -> Result { body(&disk.delayedWrites[shard, default: DelayedWrites()]) }

  func startWriteback(_ name: JournalFileName) {}

  func perform(_ operation: DiskOperation) throws(DiskError) {
    let name = operation.file
    if disk.isFull, operation.mayRunOutOfSpace { throw DiskError(.noSpace, operation: "write", file: name, code: 28) }
    switch operation {
    case .create(_, let reserve): try disk.performAtomically { disk.shardFiles[shard].put(name, [UInt8](repeating: 0, count: reserve)) }
    case .delete: try disk.performAtomically { disk.shardFiles[shard].remove(name) }
    case .replace(_, let header, let body): try disk.performAtomically { disk.shardFiles[shard].put(name, header.array + body.array) }
    case .reserve, .write, .sync, .truncate:
      guard files.size(of: name) != nil else { throw DiskError(.missing, operation: "open", file: name, code: 2) }
      try modify(operation)
    }
  }

  private func modify(_ operation: DiskOperation) throws(DiskError) {
    let name = operation.file
    switch operation {
    case .reserve(_, let upTo): try disk.performAtomically { disk.shardFiles[shard].grow(name, to: upTo) }
    case .write(_, let position, let bytes):
      try bytes.withUnsafeBytes { all throws(DiskError) in try disk.write(&disk.shardFiles[shard], name, at: position, all) }
    case .sync: try disk.sync(&disk.shardFiles[shard], name)
    case .truncate(_, let length): try disk.performAtomically { disk.shardFiles[shard].truncate(name, to: length) }
    case .create, .delete, .replace: preconditionFailure("perform(_:) handles these operations")
    }
  }
}
