public import Core
public import Disks
internal import Placement

/// A data directory that was copied back from a backup.
public enum RestoredDirectory {
  /// Makes the directory part of another cluster, so that the cursors of the old one are recognised. After an interruption, it can be repeated.
  public static func assign(_ cluster: ClusterID, toDirectoryAt path: String, in files: any FileSystem) throws {
    guard var identity = try OfflineDirectory(path: path, in: files).identity(), identity.cluster != nil else {
      throw UsageError("\(path) has no data of a cluster; nothing was changed", hint: "--data must name the directory with the file 'identity'")
    }
    let directory = try DataDirectory(path: path, in: files, fresh: identity, holder: "tidings restore")
    if let text = try directory.read(.formation) {
      guard let record = FormationRecordText.record(in: text) else {
        throw UsageError("the file 'birth' in \(path) is damaged; nothing was changed", hint: "take this file from any other backup of the broker")
      }
      if case .formed(let old) = record {
        let definition = ClusterDefinition(cluster: cluster, settings: old.settings, members: old.members)
        try directory.write(.formation, FormationRecordText.text(of: .formed(definition)))
      }
    }
    identity.cluster = cluster
    try directory.save(identity)
  }
}
