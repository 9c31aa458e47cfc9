internal import Core
internal import JSON
internal import Placement
internal import Replica

/// How far one broker has removed deleted data from its disk.
struct ErasureReport: Coded {
  /// See the fields of `ReplicaStatus`.
  struct Entry {
    let shard: ShardID
    let erasures: UInt64
    let isErasing: Bool
    let deletedSince: WallTime?

    var hasDeletedData: Bool { isErasing || deletedSince != nil }
  }

  static let blanks = [ErasureReport(time: .blank, replicas: [])]

  let time: WallTime
  let replicas: [Entry]

  func coded(by c: Coder) -> ErasureReport {
    let blank = Entry(shard: .blank, erasures: 0, isErasing: false, deletedSince: nil)
    return ErasureReport(
      time: c.value(time),
      replicas: c.list(replicas, atMost: Int(UInt16.max), blank: blank) {
        Entry(
          shard: c.value($0.shard), erasures: c.number($0.erasures), isErasing: c.flag($0.isErasing),
          deletedSince: c.optional($0.deletedSince))
      })
  }
}

extension ErasureReport {
  init(_ statuses: [ReplicaStatus], at time: WallTime) {
    let replicas = statuses.map {
      Entry(shard: $0.shard, erasures: $0.erasures, isErasing: $0.isErasurePending, deletedSince: $0.deletedSince)
    }
    self.init(time: time, replicas: replicas)
  }
}

/// Whether all that was deleted has left the disks of all brokers.
struct ErasureProgress {
  private let isFinished: Bool
  /// The brokers that have deleted data, or may have some: they are down, behind, or too old to say.
  private let waitingFor: [String]
  /// What was deleted before this time is gone. It moves on also in a cluster that deletes all the time, and so never
  /// finishes. Nil while a broker is erasing, or cannot say.
  private let erasedBefore: WallTime?

  init(_ status: StatusPage) {
    var replicas: [ShardID: [NodeID: ErasureReport.Entry]] = [:]
    var voters: [ShardID: Set<NodeID>] = [:]
    for report in status.reports {
      for replica in report.erasure?.replicas ?? [] { replicas[replica.shard, default: [:]][report.node] = replica }
      for shard in report.shards { voters[shard.id, default: []].formUnion(shard.voters) }
    }
    var brokers: Set<NodeID> = []
    var isKnown = replicas.count >= status.map.count
    // A report knows nothing of later deletions.
    var times = status.reports.compactMap { $0.erasure?.time }
    for (shard, reported) in replicas {
      let newest = reported.values.map(\.erasures).max() ?? 0
      guard newest > 0 || reported.values.contains(where: \.hasDeletedData) else { continue }
      for node in voters[shard, default: []].union(reported.keys) {
        guard let replica = reported[node], replica.erasures == newest, !replica.isErasing else {
          brokers.insert(node)
          isKnown = false
          continue
        }
        guard let since = replica.deletedSince else { continue }
        brokers.insert(node)
        times.append(since)
      }
    }
    let nodes = brokers.isEmpty ? [] : status.nodes
    waitingFor = brokers.map { broker in nodes.first { $0.id == broker }?.name ?? broker.description }.sorted()
    isFinished = isKnown && brokers.isEmpty
    erasedBefore = isKnown ? times.min() : nil
  }

  func write(into json: inout JSONBuilder) {
    json.member("finished", isFinished)
    json.array("waitingFor", of: waitingFor)
    json.member("erasedBefore", orNull: erasedBefore?.timestamp)
  }
}
