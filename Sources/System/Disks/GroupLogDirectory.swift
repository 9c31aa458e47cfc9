internal import CLinux
internal import Core
internal import Glibc
internal import GroupLogs
internal import Journal

/// The group logs in a data directory.
struct GroupLogDirectory: GroupLogFiles, Sendable {
  let root: DirectoryHandle

  func list() throws(DiskError) -> [GroupLogName] {
    var names: [GroupLogName] = []
    for (text, size) in try root.list() where size != nil {
      if let name = GroupLogName(text) { names.append(name) }
      // An unfinished file has no data.
      let isUnfinished = text.hasSuffix(DirectoryHandle.temporarySuffix)
      if isUnfinished, GroupLogName(String(text.dropLast(DirectoryHandle.temporarySuffix.count))) != nil { try root.remove(text) }
    }
    return names
  }

  func create(_ name: GroupLogName, length: Int, start: Bytes) throws(DiskError) -> GroupLogHandle {
    let temporary = name.text + DirectoryHandle.temporarySuffix
    let file = GroupLogHandle(try root.open(temporary, O_RDWR | O_CREAT | O_TRUNC), name.text)
    do throws(DiskError) {
      // Write zeroes instead of only reserving space. The first write to a reserved block adds work for the file
      // system's journal to every sync: 45 µs instead of 28 µs of CPU time per round.
      let zeroes = Bytes([UInt8](repeating: 0, count: min(length, Self.chunk)))
      try zeroes.withUnsafeBytes { bytes throws(DiskError) in
        for position in stride(from: 0, to: length, by: Self.chunk) {
          try file.write(UnsafeRawBufferPointer(rebasing: bytes.prefix(length - position)), at: position)
        }
      }
      try start.withUnsafeBytes { bytes throws(DiskError) in try file.write(bytes, at: 0) }
      try file.sync()
      if case .log = name, length.isMultiple(of: DirectWriter.block) { file.bypassCache() }
      try rename(temporary, to: name.text)
    } catch {
      unlinkat(root.descriptor, temporary, 0)
      throw error
    }
    return file
  }

  private static let chunk = 1 << 20

  func open(_ name: GroupLogName) throws(DiskError) -> GroupLogHandle {
    GroupLogHandle(try root.open(name.text, O_RDWR), name.text)
  }

  func remove(_ name: GroupLogName) throws(DiskError) {
    try root.remove(name.text)
    try root.sync()
  }

  func quarantine(_ name: GroupLogName) throws(DiskError) -> String {
    let taken = Set(try root.list().map(\.name))
    let names = (1...Self.maximumDamagedLogs).map { name.text + Self.damagedSuffix + ($0 == 1 ? "" : "-\($0)") }
    // If there are too many damaged logs already, replace the newest one.
    let free = names.first { !taken.contains($0) } ?? names[names.count - 1]
    try rename(name.text, to: free)
    return free
  }

  /// The maximum number of damaged logs to keep for each writer thread.
  private static let maximumDamagedLogs = 8
  private static let damagedSuffix = ".damaged"

  private func rename(_ old: String, to new: String) throws(DiskError) {
    guard renameat(root.descriptor, old, root.descriptor, new) == 0 else { throw DiskError(errno: errno, "rename", new) }
    try root.sync()
  }

  func shards() throws(DiskError) -> [ShardID] {
    try DirectoryHandle(path: "\(root.path)/\(DataDirectory.shardsName)").list().compactMap { name, size in
      size == nil ? UInt16(name).map { ShardID($0) } : nil
    }
  }

  func disk(of shard: ShardID) throws(DiskError) -> RealDisk {
    let path = DataDirectory.path(of: shard, in: root.path)
    try DirectoryHandle.create(path)
    return RealDisk(directory: try DirectoryHandle(path: path, shard: shard, reserve: root.reserve))
  }
}

/// An open group log or mark.
final class GroupLogHandle: GroupLogFile {
  private let descriptor: Int32
  private let name: String
  private var directWriter: DirectWriter?

  init(_ descriptor: Int32, _ name: String) {
    self.descriptor = descriptor
    self.name = name
  }

  deinit { close(descriptor) }

  /// The file can only be written afterwards.
  func bypassCache() { directWriter = DirectWriter(descriptor) }

  func readAll() throws(DiskError) -> Bytes {
    var status = stat()
    guard fstat(descriptor, &status) == 0 else { throw DiskError(errno: errno, "inspect \(name)") }
    let count = Int(status.st_size)
    var buffer = ByteBuffer(capacity: count)
    let got = try FileIO.read(descriptor, at: 0, count: count, into: buffer.reserve(count), name)
    buffer.advance(got)
    return buffer.freeze()
  }

  func write(_ bytes: UnsafeRawBufferPointer, at position: Int) throws(DiskError) {
    if let directWriter { return try directWriter.write(bytes, at: position, name) }
    try FileIO.write(descriptor, bytes, at: position, name)
  }

  func sync() throws(DiskError) {
    guard fdatasync(descriptor) == 0 else { throw DiskError(errno: errno, "sync \(name)") }
  }
}
