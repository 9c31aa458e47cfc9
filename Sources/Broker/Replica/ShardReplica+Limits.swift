internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// The limits that a shard shares with others. Each shard also enforces the whole limit alone, which needs no reports.
extension ShardReplica {
  /// Takes the shard's part of the limits. The owner calls this when it has opened the replica, and then regularly.
  public func use(_ cluster: ClusterUsage) {
    store.usage = cluster
    let own = reportedUsage
    memory = ShardMemory(
      bytes: cluster.memoryBytes, shards: store.map.count, using: own?.memory ?? memoryUse, of: cluster.memory)
    var elsewhere = own == nil ? [:] : store.group?.bytesByOwner ?? [:]
    for writer in own?.writers ?? [] { elsewhere[writer.owner]? -= writer.bytes }
    admission.gate.setBytesInOtherShards(elsewhere)
  }

  public var usage: ShardUsage {
    var usage = ShardUsage()
    guard store.map.count > 1, !store.isBeforeOwnSplit else { return usage }
    usage.epoch = store.map.epoch(of: settings.shard)
    usage.memory = memoryUse
    guard isServing, !store.awaitsSplit else { return usage }
    usage.settingsVersion = store.cluster.version
    for (time, bytes) in store.log.messageSizes(except: maintenance.eraser.undivided) where bytes > 0 {
      if usage.log.count < ShardUsage.maximumStretches { usage.log.append(ShardUsage.Stretch(time: time, bytes: 0)) }
      usage.log[usage.log.count - 1].bytes += bytes
    }
    if let limit = admission.gate.bytesPerOwner, let group = store.group {
      // What is left out adds up to less than a quarter of the limit.
      let owners = state.largestOwners(ShardUsage.maximumWriters, above: limit / group.shards / 4)
      usage.writers = owners.map { ShardUsage.Writer(owner: $0.owner, bytes: $0.bytes) }
    }
    return usage
  }

  private var reportedUsage: ShardUsage? {
    store.usage.shards[settings.shard].flatMap { $0.epoch == store.map.epoch(of: settings.shard) ? $0 : nil }
  }

  private var memoryUse: MemoryUse {
    features.all.reduce(into: state.memoryUse) { $0[type(of: $1.feature).tag] += $1.feature.memory }
  }

  /// About how many messages of this shard the retention of these settings would delete sooner.
  func messagesDeleted(byRetentionOf new: ClusterSettings) -> UInt64 {
    let old = store.cluster
    let map = store.map
    let shard = settings.shard
    let rule = new.rule(of: shard, in: map)
    var count: UInt64 = 0
    // The topics of a removed rule begin to share the size of others.
    let group = map.all.filter { new.rule(of: $0, in: map) == rule }
    let hasJoined = Set(group.map { old.rule(of: $0, in: map)?.filter }).count > 1
    if hasJoined || new.keepsLess(than: old, of: shard, in: map) {
      var limits = new.limits(of: rule)
      limits.bytes = limits.bytes.map { part(of: $0, among: group) }
      count += messages(beyond: limits)
    }
    // These rules will take some of the shard's topics.
    for added in new.rules.prefix(while: { $0 != rule })
    where map.overlaps(added.filter, shard) && !old.rules.contains(added) {
      let limits = new.limits(of: added)
      let matching = state.size(of: added.filter, examining: Self.examinedTopics)
      let size = limits.bytes.map { $0 / map.shards(of: added.filter).count }
      let exceeded = size.flatMap { matching.bytes > $0 ? $0 : nil }
      count += min(matching.messages, messages(beyond: ClusterSettings.Limits(age: limits.age, bytes: exceeded)))
    }
    return count
  }

  private func messages(beyond limits: ClusterSettings.Limits) -> UInt64 {
    let last = store.log.lastOffset(beyond: Retention(limits), at: features.time)
    return state.mostMessages(after: store.beforeFirst, upTo: min(last, committed))
  }

  /// What this shard would keep of a size, if all lost the same fraction.
  private func part(of size: Int, among group: [ShardID]) -> Int {
    let own = store.log.messageSizes(except: nil).reduce(0) { $0 + $1.bytes }
    // The others may have grown as much since their reports.
    let growth = max(0, own - (reportedUsage?.logBytes ?? 0))
    let others = group.filter { $0 != settings.shard }.map { (store.usage.shards[$0]?.logBytes ?? 0) + growth }
    let total = others.reduce(own, +)
    return total > size ? Int(Double(own) / Double(total) * Double(size)) : size
  }
}

extension ReplicaStore {
  /// Whether the state still has topics that the newest map gives to another shard.
  var isBeforeOwnSplit: Bool { map.inherited(by: ShardID(map.epoch(of: shard))) > committed }

  private var owesChild: Bool { isBeforeOwnSplit || !births.isEmpty }

  /// Whether the log may have topics that a split will give to another rule.
  var awaitsSplit: Bool {
    guard !cluster.rules.isEmpty else { return false }
    return owesChild || cluster.plannedMap.splits.dropFirst(map.count - 1).contains { $0.parent == shard }
  }

  /// Nil if the shard shares its limits with no other, or if the sums are for other settings.
  var group: ClusterUsage.Group? {
    usage.settingsVersion == cluster.version ? usage.groups[cluster.rule(of: shard, in: map)] : nil
  }

  func updateRetention(undivided: ClosedRange<Offset>?, disk: DiskLevel) {
    retention = Retention(cluster.limits(of: shard, in: map))
    // Without rules, the other half counts for the same size. Erasing it can wait long for a broker that is down.
    retention.uncounted = cluster.rules.isEmpty ? nil : undivided
    if awaitsSplit {
      for rule in cluster.rules where map.overlaps(rule.filter, shard) || owesChild {
        let other = Retention(cluster.limits(of: rule))
        retention.ageMilliseconds = max(retention.ageMilliseconds, other.ageMilliseconds)
        // The rule's messages can be the oldest of a much larger log. But the split needs space.
        retention.bytes = disk == .ample ? .max : max(retention.bytes, other.bytes)
      }
    } else if let group {
      retention.logs = group.shards
      retention.displacedBefore = group.displacedBefore
    }
  }
}
