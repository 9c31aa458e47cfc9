import Core
import Disks
import Glibc
import Linux
import Restore
import Terminal

/// The data directories of the brokers that are left of a cluster, as the source of a restore. They are locked, and
/// only read.
struct SurvivingDirectories {
  /// What the commands that need a majority say when there is none.
  static let hint =
    "if most brokers are lost for good, stop the others and run 'tidings restore --data NEW --replace DIR…' with their data directories"

  private let directories: [(files: OfflineDirectory, state: NodeState)]
  private let cluster: ClusterID
  private let savedMap: ShardMap
  /// Whether the target of the restore is one of these directories.
  private(set) var includesTarget = false

  static func isDataDirectory(_ path: String) -> Bool {
    DataDirectory.stateNames.contains { access("\(path)/\($0)", F_OK) == 0 }
  }

  /// `target` is the directory that a restore creates.
  init(_ paths: [String], target: String?) throws {
    var directories: [(files: OfflineDirectory, state: NodeState)] = []
    var seen: Set<String> = []
    for path in paths {
      let resolved = Self.resolved(path)
      if let target, Self.resolved(target) == resolved {
        includesTarget = true
      } else if let target, Self.resolved(target).hasPrefix(resolved) {
        throw BackupError("\(target) is within \(path), which must stay as it is; choose another directory for --data")
      }
      guard seen.insert(resolved).inserted else { continue }
      let files = try Self.open(path)
      guard let state = files.state else { throw DataDirectoryError.lostState(path) }
      guard state.cluster != nil else {
        throw BackupError("\(path) has never belonged to a cluster, so it has no data; leave it out")
      }
      if let first = directories.first, first.state.cluster != state.cluster {
        throw BackupError(
          "\(first.files.path) and \(path) belong to different clusters; name the directories of one cluster")
      }
      directories.append((files, state))
    }
    self.directories = directories
    cluster = directories.first?.state.cluster ?? .blank
    savedMap = directories.map(\.state.shardMap).max { $0.version < $1.version } ?? .blank
  }

  private static func open(_ path: String) throws -> OfflineDirectory {
    guard isDataDirectory(path) else {
      throw BackupError("\(path) is not a data directory; name either one backup, or only data directories")
    }
    do throws(DataDirectoryError) {
      return try OfflineDirectory(path: path, in: LinuxFiles())
    } catch {
      guard case .inUse = error else { throw error }
      throw BackupError("\(error); stop that node first, or use 'tidings backup PLACE' if its cluster still works")
    }
  }

  /// The absolute path without links, with a slash at its end. Its last parts need not exist.
  private static func resolved(_ path: String) -> String {
    var resolved = ""
    let start: Substring = path.hasPrefix("/") ? "/" : "."
    for name in [start] + path.split(separator: "/") {
      resolved += name
      if let real = realpath(resolved, nil) {
        resolved = String(cString: real)
        free(real)
      }
      if !resolved.hasSuffix("/") { resolved += "/" }
    }
    return resolved
  }

  func readShards() throws -> (shards: [SurvivingShard], map: ShardMap) {
    var replicas = [ShardID: [ReplicaFiles<OfflineDisk>]]()
    for (files, state) in directories {
      let broker = state.origin == .standalone ? nil : state.node
      let losses = files.damagedLogs.map { "\($0) is damaged, so the newest messages may be missing" }
      for shard in try files.shards() {
        replicas[shard, default: []].append(
          ReplicaFiles(directory: files.path, broker: broker, disk: try files.disk(of: shard), losses: losses))
      }
    }
    return try SurvivingShard.all(in: savedMap, from: replicas)
  }

  /// Reads all shards, and says what they may lack. A loss that is certain needs the operator's consent.
  func read(acceptingLoss: Bool) throws -> RestoreSource {
    let (shards, shardMap) = try readShards()
    let hasLosses = showLosses(of: shards)
    guard acceptingLoss || !hasLosses else {
      throw BackupError(
        "the data is incomplete; name the directories of more brokers, or add --accept-loss to restore the rest")
    }
    for (files, _) in directories {
      let times = shards.filter { $0.directory == files.path }.map(\.time)
      let newest = times.max().map { ", the newest entry is from \($0.timestamp)" } ?? ""
      Console.printNotice("\(files.path): \(times.count) of \(shards.count) shards are taken from here\(newest)")
    }
    if directories.contains(where: { $0.state.origin != .standalone }) {
      Console.show(
        warning:
          "what only the lost brokers had stored is missing: the last moments, or everything since these brokers stopped or fell behind",
        hint:
          "repeat the publishes, deletions and revocations of that time; messages whose publishers got no answer may have been stored"
      )
    }
    let time = shards.map(\.time).max() ?? WallTime(milliseconds: 0)
    let copies = directories.compactMap(\.state.settings)
    return RestoreSource(
      cluster: cluster, shards: shards.map(\.backup), shardMap: shardMap, time: time.timestamp,
      hadAccessControl: directories.contains { $0.state.access == .onThisNode || $0.state.access == .onOtherNodes },
      savedSettings: copies, name: directories.lazy.compactMap(\.state.clusterName).first)
  }

  /// Prints each loss once, with all shards that it concerns. Returns whether there are any.
  private func showLosses(of shards: [SurvivingShard]) -> Bool {
    var concerned: [String: [Int]] = [:]
    for (index, shard) in shards.enumerated() {
      for loss in shard.losses { concerned[loss, default: []].append(index) }
    }
    for (loss, indices) in concerned.sorted(by: { ($0.value[0], $0.key) < ($1.value[0], $1.key) }) {
      Console.show(
        warning: "shard\(indices.count == 1 ? "" : "s") \(indices.map(String.init).joined(separator: " ")): \(loss)",
        hint: "")
    }
    if shards.first?.losses.isEmpty == false {
      Console.show(
        warning: "shard 0 stores the revocations, devices and webhooks", hint: "check them before clients connect")
    }
    return !concerned.isEmpty
  }
}
