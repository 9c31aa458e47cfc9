internal import Configuration
internal import Core
internal import JSON
internal import Replica

/// The map of the shards, and the progress of its plan.
extension StatusPage {
  var plannedShards: Int { plan.hasCluster ? plan.settings.current.finalMap(after: map).count : 0 }

  /// What the plan waits for; nil when all nodes that respond know that it is finished.
  var splitProgress: String? {
    guard plan.hasCluster else { return nil }
    let progress = "splitting: \(map.isComplete ? map.count : map.count - 1) of \(plannedShards) shards"
    let need = reports.contains { $0.disk?.isFull == true } ? ", and needs a majority with free disk space" : ""
    guard map.isComplete else { return "\(progress); shard \(map.count - 1) is starting\(need)" }
    if let next = plan.settings.current.plannedMap.splits.dropFirst(map.count - 1).first {
      return "\(progress); shard \(next.parent) is next\(need)"
    }
    let isKnownToAll = reports.allSatisfy { ($0.mapVersion ?? .max) >= map.version }
    return isKnownToAll ? nil : "\(progress); some nodes have not reported the last one yet"
  }

  /// `GET /v1/cluster/shards`.
  func writeShardMap(_ json: inout JSONBuilder) {
    let settings = plan.settings.current
    let planned = settings.finalMap(after: map)
    let progress = splitProgress
    json.member("version", settings.version)
    json.member("count", map.count)
    json.member("planned", planned.count)
    json.member("splitting", progress != nil)
    if let progress { json.member("progress", progress) }
    json.array("shards") { json in
      for shard in planned.all {
        json.object { json in
          planned.write(shard, &json)
          guard shard.index < map.count else { return json.member("state", "planned") }
          json.member("state", map.hasCompleted(shard) ? "ready" : "starting")
          if shard.index > 0 { json.member("offset", map.inherited(by: shard).value) }
        }
      }
    }
  }
}

extension ShardMap {
  /// Writes the fields that say where a shard comes from.
  func write(_ shard: ShardID, _ json: inout JSONBuilder) {
    json.member("id", shard.index)
    json.member("slot", slot(of: shard))
    guard let origin = origin(of: shard) else { return }
    json.member("parent", origin.parent.index)
    switch origin.test {
    case .filter(let filter): json.member("topics", filter.description)
    case .hash(let prefixes): json.array("together", of: prefixes.map(\.description))
    }
  }
}
