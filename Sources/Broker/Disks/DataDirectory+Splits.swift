public import Core
public import Journal
internal import Synchronization

/// The files that a split changes: the map, and the directory of the new shard.
extension DataDirectory {
  /// What a directory needs for one name, at most.
  private static let bytesPerLink = 128

  /// Nil if the map in the identity is still the newest.
  public func shardMap() throws(DataDirectoryError) -> ShardMap? { try Self.shardMap(in: read(.map), of: path) }

  static func shardMap(in text: String?, of path: String) throws(DataDirectoryError) -> ShardMap? {
    guard let text else { return nil }
    guard let map = ShardMap.decode(checkedText: text) else { throw .damagedMap(path) }
    return map
  }

  /// On return, this map or a newer one is durable.
  public func save(_ map: ShardMap) throws(DataDirectoryError) {
    try savedMapVersion.withLock { saved throws(DataDirectoryError) in
      guard map.version > saved else { return }
      // What a failed write has left can be newer, and need not be durable.
      let stored = try read(.map).flatMap(ShardMap.decode(checkedText:)) ?? map
      let newest = stored.version > map.version ? stored : map
      try write(.map, newest.checkedText)
      saved = newest.version
    }
  }

  /// Creates the journal of a shard from that of its parent, see `InheritedLog.complete`. The shard must not be held.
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
      for name in unlinked { try disk.directory.replace(name, with: [parent.entries.open(name, .read).readAll()]) }
      try log.complete(in: &disk, state: state, term: term)
    }
  }
}
