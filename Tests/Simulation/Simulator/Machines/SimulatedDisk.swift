internal import Core
internal import Disks
internal import Journal

/// The disk of a machine, with a page cache. It can be full, fail, be damaged, and stop in the middle of any operation.
///
/// A power cut can lose each sector of a file that was not synced, and the last changes of each directory that was not
/// synced.
final class SimulatedDisk: @unchecked Sendable {
  static let sector = 512
  private static let offError = DiskError(.failed, operation: "power", code: 5)

  private(set) var root = DiskFolder()
  var capacity: Int
  var hasHardLinks = true
  /// What other programs have taken.
  var foreignBytes = 0
  /// They last until somebody removes them.
  var faults: [DiskFault] = []
  /// It makes one operation fail, and is then gone.
  var singleFault: DiskFault?
  /// Learns of each operation before it can fail, with its file and its thread.
  var onOperation: ((FileOperation, _ name: String, _ thread: String) -> Void)?
  var currentThread = ""
  /// How many operations of the current process faults have made fail.
  private(set) var returnedErrors: [DiskFault.Cause: Int] = [:]
  /// How many writes of the current process did not fit.
  fileprivate(set) var refusedWrites = 0
  /// Small files of the data directory as they were at the last start.
  var earlierFiles: [String: DiskContent] = [:]
  /// What the state in the data directory says, once it has a cluster.
  var identity: (node: NodeID, cluster: ClusterID?)?
  private(set) var isOff = false
  /// The shards whose log was deleted before the new one was written. If that is interrupted, the files contain neither
  /// the old log nor the new one.
  var resetShards: Set<ShardID> = []
  /// It never ends, because a replica can find damage at any later read.
  var isDamaged = false
  var promises = DiskPromises()
  /// The syncs of files and directories so far, without those that overlap. Their thread waits for them.
  fileprivate(set) var syncCount = 0
  /// The number of operations until the process or the power stops, in the middle of the next one.
  private var operationsLeft: Int?
  fileprivate var random = SeededGenerator(seed: 0)
  /// Locks end with the process that has taken them.
  fileprivate(set) var generation = 0

  init(capacity: Int) { self.capacity = capacity }

  var freeBytes: Int { max(0, capacity - foreignBytes - root.size) }
  var isFull: Bool { foreignBytes > 0 }
  /// Whether a node has set space aside for a full disk.
  var hasReserve: Bool {
    folder(at: SimulationPlan.dataPath)?.files.contains { $0.name == "reserve" && $0.file.size > 1 << 20 } ?? false
  }

  /// Returns another disk with the same files.
  func copy() -> SimulatedDisk {
    let copy = SimulatedDisk(capacity: capacity)
    copy.root = root.copy()
    copy.resetShards = resetShards
    return copy
  }

  func folder(at path: String) -> DiskFolder? {
    path.split(separator: "/").reduce(root as DiskFolder?) { $0?.entries[String($1)] as? DiskFolder }
  }

  /// Makes the disk stop after this number of operations.
  func scheduleStop(after operations: Int, seed: UInt64) {
    operationsLeft = operations
    random = SeededGenerator(seed: seed)
  }

  func cancelStop() { operationsLeft = nil }

  /// Prepares the disk for the next process.
  func restart(afterPowerLoss: Bool, _ random: inout SeededGenerator) {
    operationsLeft = nil
    isOff = false
    returnedErrors = [:]
    refusedWrites = 0
    identity = nil
    generation += 1
    guard afterPowerLoss else { return }
    // Half of the time all of it is lost, or all is kept. Otherwise this is decided for each sector.
    root.losePower(keeping: [0, 0, 100, 50, 80, 20][random.below(6)], &random)
  }

  /// Throws if a fault makes this operation fail.
  fileprivate func attempt(_ operation: FileOperation, _ name: String) throws(DiskError) {
    onOperation?(operation, name, currentThread)
    let single = singleFault?.affects(operation) == true ? singleFault.take() : nil
    guard let fault = single ?? faults.first(where: { $0.affects(operation) && random.below(100) < $0.percent }) else {
      return
    }
    returnedErrors[fault.cause, default: 0] += 1
    throw fault.error(in: operation, of: name)
  }

  /// Counts an operation. If the disk stops during it, `body` gets false, and the operation fails after it.
  fileprivate func perform(partly body: (_ isComplete: Bool) -> Void) throws(DiskError) {
    if isOff { throw Self.offError }
    operationsLeft? -= 1
    isOff = operationsLeft.map { $0 < 0 } ?? false
    body(!isOff)
    if isOff { throw Self.offError }
  }

  /// Performs an operation that takes effect completely or not at all.
  fileprivate func perform(atomically body: () -> Void) throws(DiskError) {
    try perform { (isComplete: Bool) in if isComplete || random.below(2) == 0 { body() } }
  }
}

/// A file that the operator has written for all nodes.
struct OperatorFile {
  var text: String
  var version = 0
}

final class OperatorFiles: @unchecked Sendable {
  private(set) var files: [String: OperatorFile] = [:]

  func write(_ text: String, to path: String) {
    files[path] = OperatorFile(text: text, version: (files[path]?.version ?? 0) + 1)
  }
}

struct SimulatedFileSystem: FileSystem {
  let disk: SimulatedDisk
  let operatorFiles: OperatorFiles

  func directory(at path: String) throws(DiskError) -> any Directory {
    try disk.attempt(.openDirectory, path)
    guard let folder = disk.folder(at: path) else { throw DiskError(.missing, operation: "open \(path)", code: 2) }
    return OpenFolder(disk: disk, folder: folder)
  }

  private func split(_ path: String) -> (parent: DiskFolder?, name: String) {
    let parts = path.split(separator: "/")
    return (disk.folder(at: parts.dropLast().joined(separator: "/")), String(parts[parts.count - 1]))
  }

  func makeDirectory(at path: String) throws(DiskError) -> Bool {
    guard case (let parent?, let name) = split(path) else { throw DiskError(.missing, operation: "make", code: 2) }
    guard parent.entries[name] == nil else { return false }
    try disk.attempt(.makeDirectory, path)
    try disk.perform(atomically: { parent.change { $0[name] = DiskFolder() } })
    return true
  }

  func removeDirectory(at path: String) throws(DiskError) {
    try disk.attempt(.removeDirectory, path)
    let (parent, name) = split(path)
    guard disk.folder(at: path)?.entries.isEmpty ?? true else {
      throw DiskError(.failed, operation: "delete", code: 39)
    }
    try disk.perform(atomically: { parent?.change { $0[name] = nil } })
  }

  func contents(of path: String, atMost limit: Int) throws(FileReadError) -> Bytes {
    guard let file = operatorFiles.files[path] else { throw FileReadError(reason: "it does not exist") }
    return Bytes(file.text)
  }

  func version(of path: String) -> [Int]? { operatorFiles.files[path].map { [$0.version] } }
}

private final class OpenFolder: Directory, @unchecked Sendable {
  private let disk: SimulatedDisk
  private let folder: DiskFolder

  init(disk: SimulatedDisk, folder: DiskFolder) {
    self.disk = disk
    self.folder = folder
  }

  func list() throws(DiskError) -> [(name: String, size: Int?)] {
    try disk.attempt(.list, ".")
    return folder.sorted.map { ($0.key, ($0.value as? DiskContent)?.size) }
  }

  func open(_ name: String, _ mode: FileMode) throws(DiskError) -> any File {
    let existing = folder.entries[name] as? DiskContent
    try disk.attempt(existing == nil && mode != .read && mode != .write ? .create : .open, name)
    let file = existing ?? DiskContent()
    switch mode {
    case .read, .write:
      if existing == nil { throw DiskError(.missing, operation: "open", file: JournalFileName(name), code: 2) }
    case .createNew where existing != nil:
      throw DiskError(.failed, operation: "open", file: JournalFileName(name), code: 17)
    case .overwrite where existing != nil: try disk.perform(atomically: { file.resize(to: 0) })
    case .createNew, .overwrite, .createIfMissing:
      if existing == nil { try disk.perform(atomically: { folder.change { $0[name] = file } }) }
    }
    return OpenFile(file, named: name, on: disk)
  }

  func rename(_ old: String, to new: String) throws(DiskError) {
    try disk.attempt(.rename, new)
    guard folder.entries[old] != nil else {
      throw DiskError(.missing, operation: "rename", file: JournalFileName(new), code: 2)
    }
    try disk.perform(atomically: { folder.change { $0[new] = $0.removeValue(forKey: old) } })
  }

  func link(_ name: String, from source: String) throws(DiskError) -> Bool {
    try disk.attempt(.link, name)
    guard let file = disk.folder(at: source)?.entries[name] else {
      throw DiskError(.missing, operation: "link", file: JournalFileName(name), code: 2)
    }
    guard folder.entries[name] == nil else {
      throw DiskError(.failed, operation: "link", file: JournalFileName(name), code: 17)
    }
    guard disk.hasHardLinks else { return false }
    try disk.perform(atomically: { folder.change { $0[name] = file } })
    (file as? DiskContent)?.wasLinked = true
    return true
  }

  func remove(_ name: String) throws(DiskError) {
    try disk.attempt(.remove, name)
    try disk.perform(atomically: { folder.change { $0[name] = nil } })
  }

  func sync() throws(DiskError) {
    try disk.attempt(.syncDirectory, ".")
    disk.syncCount += 1
    try disk.perform(atomically: folder.sync)
  }

  func checkAccess() throws(DiskError) { try disk.attempt(.checkAccess, ".") }
  func lacksInodes() -> Bool { false }
  func space() -> (capacity: Int, free: Int)? { (disk.capacity, disk.freeBytes) }
}

private final class OpenFile: File {
  private let content: DiskContent
  private let name: String
  private let disk: SimulatedDisk

  init(_ content: DiskContent, named name: String, on disk: SimulatedDisk) {
    self.content = content
    self.name = name
    self.disk = disk
  }

  private func requireSpace(upTo end: Int) throws(DiskError) {
    guard end > content.size, end - content.size > disk.freeBytes else { return }
    disk.refusedWrites += 1
    throw DiskError(.noSpace, operation: "write", file: JournalFileName(replacedBy: name), code: 28)
  }

  func size() throws(DiskError) -> Int {
    try disk.attempt(.size, name)
    return content.size
  }

  func read(at position: Int, count: Int, into start: UnsafeMutableRawPointer) throws(DiskError) -> Int {
    try disk.attempt(.read, name)
    return content.read(at: position, count: count, into: start)
  }

  /// Writes only the first sectors if it fails, or if the disk stops.
  func write(_ bytes: UnsafeRawBufferPointer, at position: Int) throws(DiskError) {
    func write(isComplete: Bool) {
      let sector = SimulatedDisk.sector
      let count =
        isComplete ? bytes.count : (position / sector + disk.random.below(bytes.count / sector + 2)) * sector - position
      content.write(UnsafeRawBufferPointer(rebasing: bytes.prefix(max(0, count))), at: position)
    }
    try requireSpace(upTo: position + bytes.count)
    do throws(DiskError) { try disk.attempt(.write, name) } catch {
      if !disk.isOff { write(isComplete: false) }
      throw error
    }
    try disk.perform(partly: write)
  }

  func allocate(from start: Int, to end: Int) throws(DiskError) {
    try disk.attempt(.allocate, name)
    try requireSpace(upTo: end)
    if end > content.size { try disk.perform(atomically: { content.resize(to: end) }) }
  }

  func truncate(to length: Int) throws(DiskError) {
    try disk.attempt(.truncate, name)
    if length != content.size { try disk.perform(atomically: { content.resize(to: length) }) }
  }

  func sync(withMetadata: Bool) throws(DiskError) {
    disk.syncCount += 1
    do throws(DiskError) { try disk.attempt(.sync, name) } catch {
      content.failSync()
      throw error
    }
    try disk.perform(atomically: content.sync)
  }

  func lock() throws(DiskError) -> Bool {
    try disk.attempt(.lock, name)
    return exchange(&content.lockedIn, with: disk.generation) != disk.generation
  }

  /// Nothing is durable before the wait. Syncs that begin together take the time of one, as those of different threads do.
  func beginSync() -> PendingSync {
    let end = disk.syncCount + 1
    return PendingSync { [self] () throws(DiskError) in
      let count = max(disk.syncCount, end)
      defer { disk.syncCount = count }
      try sync(withMetadata: false)
    }
  }

  func startWriteback() {}
  func dropCache(at position: Int, count: Int) { content.dropCache() }
  func beginSequentialWrites() {}
}

extension JournalFileName {
  /// An error names the file that a temporary one replaces.
  init?(replacedBy name: String) {
    let suffix = DirectoryHandle.temporarySuffix
    self.init(name.hasSuffix(suffix) ? String(name.dropLast(suffix.count)) : name)
  }
}
