internal import Core
internal import WAL
internal import Journal

/// The write-ahead logs in a data directory.
struct WALDirectory: WALFiles, Sendable {
  let root: DirectoryHandle

  func list() throws(DiskError) -> [WALName] {
    var names: [WALName] = []
    for (text, size) in try root.entries.list() where size != nil {
      if let name = WALName(text) { names.append(name) }
      // An unfinished file has no data.
      let isUnfinished = text.hasSuffix(DirectoryHandle.temporarySuffix)
      if isUnfinished, WALName(String(text.dropLast(DirectoryHandle.temporarySuffix.count))) != nil {
        try root.entries.remove(text)
      }
    }
    return names
  }

  func create(_ name: WALName, length: Int, start: Bytes) throws(DiskError) -> WALHandle {
    let temporary = name.text + DirectoryHandle.temporarySuffix
    let file = try root.create(temporary, .overwrite) { file throws(DiskError) in
      // Write zeroes instead of only reserving space. The first write to a reserved block adds work for the file
      // system's journal to every sync: 45 µs instead of 28 µs of CPU time per round.
      let zeroes = Bytes([UInt8](repeating: 0, count: min(length, Self.chunk)))
      try zeroes.withUnsafeBytes { bytes throws(DiskError) in
        for position in stride(from: 0, to: length, by: Self.chunk) {
          try file.write(UnsafeRawBufferPointer(rebasing: bytes.prefix(length - position)), at: position)
        }
      }
      try file.write(start, at: 0)
      try file.sync(withMetadata: false)
      if case .log = name { file.beginSequentialWrites() }
      try rename(temporary, to: name.text)
    }
    return WALHandle(file: file)
  }

  private static let chunk = 1 << 20

  func open(_ name: WALName) throws(DiskError) -> WALHandle {
    WALHandle(file: try root.entries.open(name.text, .write))
  }

  func remove(_ name: WALName) throws(DiskError) {
    try root.entries.remove(name.text)
    try root.entries.sync()
  }

  func quarantine(_ name: WALName) throws(DiskError) -> String {
    let taken = Set(try root.entries.list().map(\.name))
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
    try root.entries.rename(old, to: new)
    try root.entries.sync()
  }

  func shards() throws(DiskError) -> [ShardID] { try root.shards() }

  func disk(of shard: ShardID) throws(DiskError) -> JournalDisk {
    JournalDisk(directory: try root.directory(of: shard, creating: true))
  }
}

/// An open write-ahead log or mark.
struct WALHandle: WALFile {
  let file: any File

  /// After a failed sync, the page cache can have a round that the disk lacks.
  func readAll() throws(DiskError) -> Bytes {
    try file.dropCache()
    return try file.readAll()
  }

  func write(_ bytes: UnsafeRawBufferPointer, at position: Int) throws(DiskError) {
    try file.write(bytes, at: position)
  }
  func sync() throws(DiskError) { try file.sync(withMetadata: false) }
}
