public import Core
public import Journal

/// Creates and deletes the folders of shards. Before either, the node's state marks the folder as unfinished. So after
/// a crash, the node can tell a leftover from a folder that may hold the only copy of some messages.
///
/// ```
///   none ─ beginCreating ─▶ unfinished ─ hold ─▶ held ─ release ─▶ unfinished ─▶ none
/// ```
extension DataDirectory {
  /// The most space that one name takes in a directory.
  private static let bytesPerLink = 128
  private static let asideSuffix = ".set-aside-"

  /// Opens the directory of a shard. Creates it if necessary.
  public func shard(_ id: ShardID) throws(DataDirectoryError) -> DirectoryHandle {
    try Self.mappingDiskErrors(Self.path(of: id, in: path)) { () throws(DiskError) in
      try root.directory(of: id, creating: true)
    }
  }

  /// After a failure, the folder can have names that are not durable. A replica must not rely on them.
  public func syncFolder(of shard: ShardID) throws(DataDirectoryError) {
    try inShardsFolder { _ throws(DiskError) in try root.directory(of: shard, creating: true).entries.sync() }
  }

  /// Makes sure that a shard which is not held has no files.
  public func beginCreating(_ shard: ShardID) throws(DataDirectoryError) {
    if !state.shards.unfinished.contains(shard), try hasFiles(shard) { try setAside(shard) }
    try change { $0.shards.unfinished.insert(shard) }
    try removeFolder(of: shard)
  }

  /// Adds the shard to the list that the node opens at each start. Opening needs a shard map, so `map` must contain the
  /// shard.
  public func hold(_ shard: ShardID, of map: ShardMap) throws(DataDirectoryError) {
    try change { state in
      state.learn(map)
      state.shards.held.insert(shard)
      state.shards.unfinished.remove(shard)
      state.shards.doubted.remove(shard)
    }
  }

  /// Deletes a shard, whose journal must not be open. The child of a split is remembered if it was held.
  public func release(_ shard: ShardID) throws(DataDirectoryError) {
    try change { state in
      guard state.shards.held.remove(shard) != nil else { return }
      state.shards.unfinished.insert(shard)
      if state.shardMap.inherited(by: shard) > .zero { state.shards.earlier.insert(shard) }
    }
    guard state.shards.unfinished.contains(shard) else { return }
    try removeFolder(of: shard)
    try change { $0.shards.unfinished.remove(shard) }
  }

  /// Renames the folder of a shard so that it is no longer used. The journal must not be open. The broker thereby
  /// forgets its votes and acknowledgements in that shard, so its next replica starts empty, counts as damaged, and
  /// does not vote.
  public func setAside(_ shard: ShardID) throws(DataDirectoryError) {
    try change { if !$0.shards.held.contains(shard) { $0.shards.doubted.insert(shard) } }
    let taken = try setAsideFolders()
    let free = (1...).lazy.map { "\(shard)\(Self.asideSuffix)\($0)" }.first { !taken.contains($0) }!
    try inShardsFolder { folder throws(DiskError) in
      try folder.rename("\(shard)", to: free)
      try folder.sync()
    }
  }

  /// The names of the folders in `shards` that were set aside. Only an operator deletes them.
  public func setAsideFolders() throws(DataDirectoryError) -> [String] {
    try Self.mappingDiskErrors(path) { () throws(DiskError) in try root.shardsFolder()?.list() ?? [] }.map(\.name)
      .filter { $0.contains(Self.asideSuffix) }.sorted()
  }

  /// At the start of a node with a cluster: creates `shards` if necessary, deletes the unfinished folders in it, and sets
  /// aside all others whose shards are not held.
  public func settleShards() throws(DataDirectoryError) {
    for shard in state.shards.unfinished.sorted() { try release(shard) }
    let found = try inShardsFolder { _ throws(DiskError) in try root.shards() }
    for shard in found where !state.shards.held.contains(shard) {
      if try hasFiles(shard) { try setAside(shard) } else { try removeFolder(of: shard) }
    }
  }

  /// Creates the journal of a shard from that of its parent, see `InheritedLog.complete`. Call `beginCreating` first.
  public func create(_ child: ShardID, from log: InheritedLog, of parent: DirectoryHandle, state: Bytes, term: UInt64)
    throws(DataDirectoryError)
  {
    try Self.mappingDiskErrors(Self.path(of: child, in: path)) { () throws(DiskError) in
      let existing = Set(try parent.entries.list().map(\.name))
      let names = log.segments.map(\.text) + log.indexes.map(\.text).filter(existing.contains)
      var unlinked = names[...]
      try root.allocating(names.count * Self.bytesPerLink, for: .replacement) { () throws(DiskError) in
        let entries = try root.directory(of: child, creating: true).entries
        while let name = unlinked.first, try entries.link(name, from: parent.path) { unlinked.removeFirst() }
      }
      var disk = JournalDisk(directory: try root.directory(of: child))
      for name in unlinked { try disk.directory.replace([name], with: [parent.entries.open(name, .read).readAll()]) }
      try log.complete(in: &disk, state: state, term: term)
    }
  }

  private func hasFiles(_ shard: ShardID) throws(DataDirectoryError) -> Bool {
    try inShardsFolder { _ throws(DiskError) in
      guard try root.shards().contains(shard) else { return false }
      return try !root.directory(of: shard).entries.list().isEmpty
    }
  }

  /// Durable on return. Otherwise a power cut could bring back a folder that the state no longer calls unfinished.
  private func removeFolder(of shard: ShardID) throws(DataDirectoryError) {
    try inShardsFolder { folder throws(DiskError) in
      if try root.shards().contains(shard) {
        let directory = try root.directory(of: shard)
        for (name, _) in try directory.entries.list() { try directory.entries.remove(name) }
        try root.files.removeDirectory(at: directory.path)
      }
      try folder.sync()
    }
  }

  private func inShardsFolder<T>(_ body: (any Directory) throws(DiskError) -> T) throws(DataDirectoryError) -> T {
    let folder = "\(path)/\(Self.shardsName)"
    return try Self.mappingDiskErrors(folder) { () throws(DiskError) in
      try DirectoryHandle.create(folder, in: root.files)
      return try body(root.files.directory(at: folder))
    }
  }
}

extension NodeState {
  /// Uses this map, unless it has a newer one.
  public mutating func learn(_ map: ShardMap) { if map.version > shardMap.version { shardMap = map } }
}
