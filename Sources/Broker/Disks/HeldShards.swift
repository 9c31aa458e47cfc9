public import Core
internal import Journal
internal import Synchronization

/// The list of shards stored in a data directory. A shard is added before its replica counts, and removed before its
/// files are deleted. Any thread can read it, and one at a time can change it.
public final class HeldShards: Sendable {
  private let directory: DataDirectory
  /// After a failed write, the file can have either version.
  private let state: Mutex<(list: ShardList, isStored: Bool)>

  /// Reads the list. If there is none, it is created with the shards in `first`. Directories of other shards are left
  /// over from an abandoned copy and are deleted.
  public init(in directory: DataDirectory, first: [ShardID]) throws(DataDirectoryError) {
    self.directory = directory
    if let text = try directory.read(.heldShards) {
      guard let known = ShardList(text: text) else { throw .damagedShardList(directory.path) }
      state = Mutex((known, true))
      for stray in try directory.shards() where !known.held.contains(stray) { try directory.remove(stray) }
    } else {
      // Without this check, the next start would delete the other shards.
      guard try directory.shards().allSatisfy(first.contains) else { throw .damagedShardList(directory.path) }
      let list = ShardList(held: Set(first))
      state = Mutex((list, true))
      try directory.write(.heldShards, list.text)
    }
  }

  public var all: Set<ShardID> { state.withLock { $0.list.held } }

  public func contains(_ shard: ShardID) -> Bool { all.contains(shard) }

  /// For the child of a split: whether this broker can have voted or acknowledged in it.
  public func hasEverHeld(_ shard: ShardID) -> Bool {
    state.withLock { $0.list.held.contains(shard) || $0.list.earlier.contains(shard) }
  }

  /// Durable on return.
  public func add(_ shard: ShardID) throws(DataDirectoryError) { try change { $0.held.insert(shard) } }

  /// Durable on return. Afterwards the shard's files can be deleted. The child of a split is remembered.
  public func remove(_ shard: ShardID, isChild: Bool = false) throws(DataDirectoryError) {
    try change { list in
      list.held.remove(shard)
      if isChild { list.earlier.insert(shard) }
    }
  }

  /// Deletes what an earlier attempt has left of a shard, unless it is held.
  public func removeLeftovers(of shard: ShardID) throws(DataDirectoryError) {
    // The file must not list the shard either.
    try change { _ in }
    if !contains(shard) { try directory.remove(shard) }
  }

  /// Event loops read the list, so it is not locked while the disk works.
  private func change(_ body: (inout ShardList) -> Void) throws(DataDirectoryError) {
    let (old, isStored) = state.withLock { $0 }
    var new = old
    body(&new)
    guard new != old || !isStored else { return }
    state.withLock { $0.isStored = false }
    try directory.write(.heldShards, new.text)
    state.withLock { [new] in $0 = (new, true) }
  }
}

/// The content of the file: a line with the held shards, and one with the earlier ones if there are any.
struct ShardList: Equatable {
  var held: Set<ShardID>
  var earlier: Set<ShardID> = []

  var text: String { Self.line(of: held) + (earlier.isEmpty ? "" : Self.line(of: earlier)) }

  init(held: Set<ShardID>) { self.held = held }

  init?(text: String) {
    let lines = text.dropLast().split(separator: "\n", omittingEmptySubsequences: false).map(Self.shards)
    guard text.hasSuffix("\n"), lines.count <= 2, let held = lines[0], let earlier = lines.count == 2 ? lines[1] : []
    else { return nil }
    self.held = held
    self.earlier = earlier
  }

  private static func line(of shards: Set<ShardID>) -> String {
    shards.isEmpty ? "none\n" : shards.sorted().map { "\($0)" }.joined(separator: " ") + "\n"
  }

  private static func shards(in line: Substring) -> Set<ShardID>? {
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
