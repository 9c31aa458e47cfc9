internal import Core

/// The splits between a map and a later one.
struct SplitPlan {
  let before: ShardMap
  let after: ShardMap

  init(from before: ShardMap, to after: ShardMap) {
    self.before = before
    self.after = after
  }

  var children: [ShardID] { Array(after.all[before.count...]) }

  /// The shard that has the topics of this one before the splits.
  func source(of shard: ShardID) -> ShardID {
    shard.index < before.count ? shard : source(of: after.splits[shard.index - 1].parent)
  }

  /// Refuses to divide these applications. A divided Mercure hub would not work until the cluster is restored.
  func keepWhole(_ applications: some Sequence<String>) throws(TopicError) {
    for name in applications {
      let topics = try Filter("@\(name)/#")
      guard before.shards(of: topics).count == 1, after.shards(of: topics).count > 1 else { continue }
      throw TopicError(
        "the application '\(name)' needs all its topics in one shard, so a filter must match all of \(topics) or none")
    }
  }

  /// Sentences that describe which ordering guarantees subscribers lose through these splits.
  var lostOrder: [String] {
    var tests: [ShardMap.Test] = []
    for split in after.splits[before.splits.count...] where !tests.contains(split.test) { tests.append(split.test) }
    return tests.map { test in
      switch test {
      case .filter(let filter): "Topics that match \(filter) no longer have a common order with other topics."
      case .hash(let prefixes):
        lostOrder(halving: Set(children.filter { after.origin(of: $0)?.test == test }.map(source)), together: prefixes)
      }
    }
  }

  private func lostOrder(halving shards: Set<ShardID>, together prefixes: [Filter]) -> String {
    let numbers = shards.sorted().map { "\($0)" }.joined(separator: ", ")
    let place = shards.count == before.count ? "" : " of \(shards.count == 1 ? "shard" : "shards") \(numbers)"
    let loss = "Different topics\(place) no longer have a common order"
    guard !prefixes.isEmpty else { return loss + "." }
    let levels = prefixes.map(\.description).joined(separator: " or ")
    let wereTogether = before.splits.allSatisfy { $0.test == .hash(together: prefixes) }
    return "\(loss), unless they begin with the same \(levels)\(wereTogether ? "" : " and are in one shard now")."
  }
}
