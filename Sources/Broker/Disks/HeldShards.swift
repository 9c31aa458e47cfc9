public import Core
internal import Journal
internal import Synchronization

/// The list of shards stored in a data directory. A shard is added before its replica counts, and removed before its
/// files are deleted. It can be used from any thread.
public final class HeldShards: Sendable {
  private let directory: DataDirectory
  private let shards: Mutex<Set<ShardID>>

  /// Reads the list. If there is none, it is created with the shards in `first`. Directories of other shards are left
  /// over from an abandoned copy and are deleted.
  public init(in directory: DataDirectory, first: [ShardID]) throws(DataDirectoryError) {
    self.directory = directory
    if let text = try directory.read(.heldShards) {
      guard let known = Self.shards(in: text) else { throw .damagedShardList(directory.path) }
      shards = Mutex(known)
      for stray in try directory.shards() where !known.contains(stray) { try directory.remove(stray) }
    } else {
      // Without this check, the next start would delete the other shards.
      guard try directory.shards().allSatisfy(first.contains) else { throw .damagedShardList(directory.path) }
      shards = Mutex(Set(first))
      try directory.write(.heldShards, Self.text(of: Set(first)))
    }
  }

  public func contains(_ shard: ShardID) -> Bool { shards.withLock { $0.contains(shard) } }

  /// Durable on return.
  public func add(_ shard: ShardID) throws(DataDirectoryError) { try change { $0.insert(shard) } }

  /// Durable on return. Afterwards the shard's files can be deleted.
  public func remove(_ shard: ShardID) throws(DataDirectoryError) { try change { $0.remove(shard) } }

  private func change(_ body: (inout Set<ShardID>) -> Void) throws(DataDirectoryError) {
    let outcome: Result<Void, DataDirectoryError> = shards.withLock { shards in
      var changed = shards
      body(&changed)
      guard changed != shards else { return .success(()) }
      do throws(DataDirectoryError) {
        try directory.write(.heldShards, Self.text(of: changed))
        shards = changed
        return .success(())
      } catch {
        return .failure(error)
      }
    }
    try outcome.get()
  }

  private static func text(of shards: Set<ShardID>) -> String {
    shards.isEmpty ? "none\n" : shards.sorted().map { "\($0)" }.joined(separator: " ") + "\n"
  }

  private static func shards(in text: String) -> Set<ShardID>? {
    guard text.hasSuffix("\n") else { return nil }
    let line = text.dropLast()
    if line == "none" { return [] }
    var shards: Set<ShardID> = []
    for word in line.split(separator: " ", omittingEmptySubsequences: false) {
      guard let number = UInt16(word) else { return nil }
      shards.insert(ShardID(number))
    }
    return shards
  }
}

extension DataDirectory {
  /// The shards that have a directory here.
  func shards() throws(DataDirectoryError) -> [ShardID] {
    try Self.mappingDiskErrors("\(path)/\(Self.shardsName)") { () throws(DiskError) in try root.shards() }
  }

  /// Deletes a shard's journal. It must not be open.
  public func remove(_ shard: ShardID) throws(DataDirectoryError) {
    guard try shards().contains(shard) else { return }
    try Self.mappingDiskErrors(Self.path(of: shard, in: path)) { () throws(DiskError) in
      let directory = try root.directory(of: shard)
      for (name, _) in try directory.entries.list() { try directory.entries.remove(name) }
      try root.files.removeDirectory(at: directory.path)
    }
  }
}
