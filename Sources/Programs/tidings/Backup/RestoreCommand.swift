import Core
import Disks
import Glibc
import JSON
import Linux
import Node
import Restore
import Terminal

/// `tidings restore`: builds the data directory of a new cluster's first node from a backup.
enum RestoreCommand {
  /// The data directory is built in this folder within it. It can be a mount point, which cannot be replaced by renaming.
  private static let unfinishedName = "restoring"
  /// Without this file, no node starts with a directory that has other files.
  static let formatName = "format"

  static let description = CommandDescription(
    name: "tidings restore", synopsis: "--data DIR [OPTION…] PLACE", summary: "Create a data directory from a backup.",
    options: [
      OptionDescription("data", "DIR", "the data directory to create; it must be empty or new"),
      OptionDescription("shards", "COUNT", default: "as in the backup", "the number of shards of the new cluster"),
      OptionDescription("shard-by", "PREFIX,…", default: "as in the backup", "as for 'tidings serve', or 'none'"),
      OptionDescription(
        "topic-retention", "FILTER=LIMITS,…", default: "as in the backup", "as for 'tidings serve', or 'none'; start the brokers with the same"),
      Output.option,
    ] + BackupOptions.options, operands: 0...1,
    notes: [
      BackupOptions.note,
      "Start one node with the directory. For a cluster, start the other brokers with empty directories: they copy the data from the first one.",
    ],
    examples: ["tidings restore --data /var/lib/tidings /mnt/backups/monday", "tidings restore --data new --shards 64 s3://backups/tidings/monday"])

  static func run(_ arguments: Arguments) throws -> Int32 {
    guard let path = arguments.text("data"), !path.isEmpty else { throw UsageError("--data is missing", hint: "add --data DIR") }
    let options = try ShardOptions(arguments)
    let store = try BackupOptions.store(arguments)
    do {
      let (messages, shards, time) = try restore(from: store, named: arguments.operands[0], to: path, options)
      return Output.result("\(path): \(messages) messages in \(shards) shards as of \(time)\n", arguments) {
        $0.member("messages", Int(clamping: messages))
        $0.member("shards", shards)
        $0.member("time", time)
      }
    } catch {
      Console.show(problem: "nothing was restored: \(error)", hint: "")
      return ExitCode.failed
    }
  }

  private static func restore(from store: any BackupStore, named place: String, to path: String, _ options: ShardOptions) throws -> (
    messages: UInt64, shards: Int, time: String
  ) {
    let content = try Folder.list(path)
    if let name = content?.first(where: { $0 != "lost+found" }) {
      let advice = name == unfinishedName ? "if no other restore is running, delete this folder" : "choose an empty or a new directory"
      throw BackupError("\(path) is not empty, it holds '\(name)'; \(advice)")
    }
    guard let encoded = try store.read(BackupManifest.name) else {
      throw BackupError("\(place) has no file '\(BackupManifest.name)', so it is no backup, or one that was not completed")
    }
    let manifest = try BackupManifest(decoding: encoded, ownRelease: Command.version)
    let shardMap = try options.map(replacing: manifest.shardMap)
    let identity = NodeIdentity(
      node: NodeID(UInt64.random(in: 1...UInt64.max)), cluster: ClusterID(UInt64.random(in: 1..<1 << 48)), shards: shardMap
    )

    let unfinished = "\(path)/\(unfinishedName)"
    try Folder.create(path)
    guard mkdir(unfinished, 0o700) == 0 else { throw Folder.failure(unfinished, "created") }
    let messages: UInt64
    do {
      let restoration = Restoration(
        try shards(of: manifest, in: store), from: manifest.shardMap, to: shardMap, cluster: identity.cluster ?? ClusterID(0))
      messages = try build(identity, in: unfinished, with: restoration)
    } catch {
      try Folder.remove(unfinished)
      if content == nil { rmdir(path) }
      throw error
    }
    for name in try (Folder.list(unfinished) ?? []).filter({ $0 != formatName }) + [formatName] {
      guard rename("\(unfinished)/\(name)", "\(path)/\(name)") == 0 else { throw Folder.failure("\(path)/\(name)", "created") }
      try Folder.sync(path)
    }
    try Folder.remove(unfinished)
    return (messages, shardMap.count, manifest.time)
  }

  private static func shards(of manifest: BackupManifest, in store: any BackupStore) throws -> [ShardBackup] {
    func read(_ part: BackupManifest.Part) throws -> Bytes {
      guard let bytes = try store.read(part.name) else { throw BackupError("the backup is incomplete: the file '\(part.name)' is missing") }
      guard BackupManifest.checksum(of: bytes) == part.checksum else { throw BackupError("the file '\(part.name)' is damaged; use another backup") }
      return bytes
    }
    return try manifest.shards.enumerated().map { index, shard in
      var parts = shard.messages[...]
      return try ShardBackup(ShardID(index), snapshot: Bytes(joining: try shard.state.map(read)), start: shard.start) {
        try parts.popFirst().map(read)
      }
    }
  }

  /// Creates the directory of a standalone node, which can also be the first broker of a cluster. Returns the number of messages.
  private static func build(_ identity: NodeIdentity, in path: String, with restoration: Restoration) throws -> UInt64 {
    _ = try SystemResources.raiseDescriptorLimit()
    let directory = try DataDirectory(path: path, in: LinuxFiles(), fresh: identity, holder: "tidings restore")
    let disks = try (0..<identity.shards.count).map { JournalDisk(directory: try directory.shard(ShardID($0))) }
    let messages = try restoration.write(to: disks, of: identity.node)
    try directory.write(.shardsCreated, DataDirectory.ShardOrigin.standalone.rawValue)
    return messages
  }
}
