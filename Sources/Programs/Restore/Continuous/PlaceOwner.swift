public import Core
public import ShardAPI

/// The cluster that may write to the place of a continuous backup. The place has this record in the file `owner`.
///
/// ```
/// tidings backup owner 1
/// cluster 6789abcdef01
/// since 2026-01-31T12:00:00.000Z
/// replaces 0123456789ab
/// checksum 5d1c9a3e                    CRC-32C of the lines before
/// ```
///
/// The file is overwritten without a lock, because not every store has one. If two successors overwrite it at the same
/// moment, the later restore wins at its next check, because `admit` orders all restores of a cluster.
public struct PlaceOwner: Sendable, Equatable {
  public static let fileName = "owner"

  public let cluster: ClusterID
  /// When the owner was restored. A restore from before this time is an attempt that the operator has given up.
  let since: WallTime
  /// The clusters that the owner replaces, and all former owners.
  let predecessors: Set<ClusterID>

  /// The record after `candidate` has asked to write. It is unchanged if `candidate` is the owner.
  public func admit(_ candidate: BackupLogs) throws(PlaceRefusal) -> PlaceOwner {
    guard candidate.cluster != cluster else { return self }
    guard !predecessors.contains(candidate.cluster) else { throw .replaced(candidate.cluster, by: cluster) }
    let family = Array(predecessors) + [cluster]
    let replaced = candidate.ancestors
    guard let restoredAt = candidate.restoredAt, replaced.contains(where: family.contains) else {
      throw .notSuccessor(candidate.cluster, of: cluster)
    }
    // A restore of the owner's own data is later than the owner, whatever the clocks of the two machines say.
    guard replaced.contains(cluster) || restoredAt > since else {
      throw .replaced(candidate.cluster, by: cluster)
    }
    return PlaceOwner(
      cluster: candidate.cluster, since: max(since, restoredAt), predecessors: Set(family + replaced))
  }

  /// The record after an operator has returned the place to a former owner, which refuses the present one from then on.
  /// Nil if the place does not know that cluster.
  public func givenBack(to former: ClusterID) -> PlaceOwner? {
    guard former == cluster || predecessors.contains(former) else { return nil }
    return PlaceOwner(cluster: former, since: since, predecessors: predecessors.union([cluster]).subtracting([former]))
  }

  public var encoded: Bytes {
    let replaced = predecessors.map { " \($0)" }.sorted().joined()
    let text = "tidings backup owner 1\ncluster \(cluster)\nsince \(since.timestamp)\nreplaces\(replaced)\n"
    return Bytes(text + "checksum \(UInt64(CRC32C.of(Bytes(text).bytes)).hexadecimal.suffix(8))\n")
  }
}

extension PlaceOwner {
  /// The first owner of an empty place.
  init(first cluster: BackupLogs) {
    self.init(
      cluster: cluster.cluster, since: cluster.restoredAt ?? WallTime(milliseconds: 0),
      predecessors: Set(cluster.ancestors))
  }

  /// The owner of a place whose file `owner` was deleted: the cluster that has written last. The names of
  /// the bases say that even if every log file is damaged. Nil if the place has nothing to restore.
  public init?(of bases: [BaseName], newest chain: LogChain?) {
    guard let cluster = chain?.cluster ?? bases.last?.cluster,
      let since = bases.first(where: { $0.cluster == cluster })?.began ?? chain?.time
    else { return nil }
    self.init(cluster: cluster, since: since, predecessors: Set(bases.map(\.cluster)).subtracting([cluster]))
  }

  public init(decoding bytes: Bytes) throws(PlaceRefusal) {
    let values = bytes.text.split(separator: "\n").map { $0.split(separator: " ").dropFirst() }
    guard values.count == 5, let cluster = values[1].first.flatMap({ ClusterID($0) }),
      let since = values[2].first.flatMap({ WallTime(timestamp: String($0)) })
    else { throw .damagedOwner }
    self.init(cluster: cluster, since: since, predecessors: Set(values[3].compactMap { ClusterID($0) }))
    // This compares the version and the checksum.
    guard encoded == bytes else { throw .damagedOwner }
  }
}

/// Why a command must not write to a place. The second cluster of each case is the place's owner.
public enum PlaceRefusal: Error, Equatable {
  /// The cluster is a copy, or has nothing to do with the place.
  case notSuccessor(ClusterID, of: ClusterID)
  /// The cluster is a predecessor of the owner, or an earlier attempt to restore.
  case replaced(ClusterID, by: ClusterID)
  /// The cluster is a successor, but the owner was found running, now or by an earlier command.
  case ownerLives(ClusterID, beside: ClusterID)
  case damagedOwner
  /// Another command backs up the same cluster, and the store would let the two overwrite each other's files.
  case storeOverwrites
}
