import Configuration
import Core
import Disks
import JSON
import Linux
import Restore
import Terminal

/// `tidings restore --show`: which cluster a restore would return, and as of when. It changes nothing, and reads only
/// the end of a backup, so that a script can choose among several sources before it restores one.
struct RestorePreview {
  let cluster: ClusterID
  var name: String?
  /// Nil for a broker that is running: its log cannot be read.
  var time: String?
  /// Whether a restore is known to need `--accept-loss`.
  var isIncomplete = false

  static func run(_ arguments: Arguments) throws -> Int32 {
    let store = try BackupOptions.store(arguments)
    let places = arguments.operands
    let found =
      try places.count == 1 && !SurvivingDirectories.isDataDirectory(places[0])
      ? ofBackup(in: store, arguments) : ofDirectories(places)
    return Output.result("\(places.joined(separator: ", ")): \(found?.summary ?? "no cluster")\n", arguments) {
      $0.member("cluster", orNull: found?.cluster.description)
      $0.member("name", orNull: found?.name)
      $0.member("time", orNull: found?.time)
      $0.member("incomplete", found?.isIncomplete == true)
    }
  }

  private var summary: String {
    let identity = name.map { "the cluster '\($0)' (\(cluster))" } ?? "cluster \(cluster)"
    guard let time else { return "\(identity), in use by a broker" }
    return "\(identity) as of \(time)\(isIncomplete ? ", incomplete" : "")"
  }

  private static func ofBackup(in store: any BackupStore, _ arguments: Arguments) throws -> RestorePreview? {
    if let history = try BackupHistory(arguments, in: store) { return try history.preview() }
    guard let encoded = try store.read(BackupManifest.name) else { return nil }
    let manifest = try BackupManifest(decoding: encoded)
    return RestorePreview(cluster: manifest.cluster, name: manifest.clusterName, time: manifest.time)
  }

  private static func ofDirectories(_ paths: [String]) throws -> RestorePreview? {
    let files = LinuxFiles()
    let states = try paths.compactMap { try DataDirectory.storedState(at: $0, in: files) }
    let clusters = Set(states.compactMap(\.cluster))
    guard let cluster = clusters.first else { return nil }
    var preview = RestorePreview(cluster: cluster, name: states.compactMap(\.clusterName).first)
    if clusters.count == 1, try paths.contains(where: { try DataDirectory.isInUse(at: $0, in: files) }) {
      return preview
    }
    // This refuses the directories of different clusters.
    let shards = try SurvivingDirectories(paths, target: nil).readShards().shards
    preview.time = shards.map(\.time).max()?.timestamp
    preview.isIncomplete = shards.contains { !$0.losses.isEmpty }
    return preview
  }
}
