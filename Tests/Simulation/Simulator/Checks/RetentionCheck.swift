internal import Core
internal import Shard
internal import ShardAPI

/// Follows which messages the replicas hide, and compares that with the committed entries and settings. No message may
/// go before rules that were in force allowed it, none may come back, and all replicas must hide the same. A change
/// that deletes messages must have said so.
struct RetentionCheck {
  struct Message {
    let offset: Offset
    let time: WallTime
    let topic: Bytes
    let bytes: Int
    let hasTimeToLive: Bool
    /// Whether further messages of its request follow. Readers see it only with the last one.
    let isPart: Bool
    let committedAt: Instant
    /// The newest version of the settings when it went.
    var goneInVersion: UInt64?

    var isGone: Bool { goneInVersion != nil }
  }

  private struct Log {
    var newest: (offset: Offset, time: WallTime) = (.zero, WallTime(milliseconds: 0))
    /// With those of the other half, from before a split.
    var messages: [Message] = []
    /// By version of the settings: when the log got newer rules. For lookups only, like the next one.
    var ends: [UInt64: (offset: Offset, time: WallTime)] = [:]
    /// Where the rules start, by the offset that a replica had applied.
    var starts: [Offset: [Offset]] = [:]
    var observed: (applied: Offset, starts: [Offset], oldest: Offset) = (.zero, [], .zero)
  }

  /// The error of synchronized clocks.
  private static let slackMilliseconds: Int64 = 1500

  /// Messages expire in stretches, so only one that exceeds twice its limit and this much is certain to go.
  private static let margin = (bytes: 8 << 10, milliseconds: Int64(10_000))

  private var versions: [ClusterSettings] = []
  private var logs: [Int: Log] = [:]

  mutating func begin(with settings: ClusterSettings) { if versions.isEmpty { versions = [settings] } }

  /// The committed messages of a shard's log between two offsets, whether they can still be read or not.
  func messages(of shard: ShardID, after: Offset, upTo: Offset) -> ArraySlice<Message> {
    let all = logs[shard.index]?.messages ?? []
    return all[all.lowerBound { $0.offset <= after }...].prefix { $0.offset <= upTo }
  }

  mutating func add(_ entries: Bytes, of shard: Int, at now: Instant) throws(CheckError) {
    do throws(ShardStateError) {
      try entries.withUnsafeBytes { memory throws(ShardStateError) in
        for entry in RecordSequence(trusting: memory) where entry.offset > logs[shard]?.newest.offset ?? .zero {
          try add(entry, of: shard, at: now)
        }
      }
    } catch { throw CheckError("\(error)") }
  }

  private mutating func add(_ entry: RecordView, of shard: Int, at now: Instant) throws(ShardStateError) {
    logs[shard, default: Log()].newest = (entry.offset, entry.time)
    if entry.kind == .record, !entry.isSilent {
      let message = Message(
        offset: entry.offset, time: entry.time, topic: Bytes(copying: entry.topic), bytes: entry.length,
        hasTimeToLive: entry.timeToLiveMilliseconds != 0, isPart: TopicChange(entry)?.effect == .part,
        committedAt: now)
      logs[shard]?.messages.append(message)
    }
    guard entry.kind == .command else { return }
    for command in try ShardCommand.decode(entry.body) {
      switch command {
      case .split(let split): logs[split.child.index] = logs[shard]
      case .useSettings(let settings): versions.append(settings)
      case .useRules(let rules):
        for old in versions.map(\.version) where old < rules.version && logs[shard]?.ends[old] == nil {
          logs[shard]?.ends[old] = (entry.offset, max(entry.time, SimulatedMachine.correctTime(now)))
        }
      default: break
      }
    }
  }

  /// Call this when a replica has applied entries.
  mutating func observe(
    _ state: ShardState, of shard: ShardID, on broker: String, _ ledger: inout Ledger, mayLackOld: Bool
  )
    throws(CheckError)
  {
    guard state.expiry.expiredUpTo > .zero, let last = logs[shard.index]?.observed else { return }
    let starts = state.expiry.starts
    if let other = logs[shard.index]?.starts.updateValue(starts, forKey: state.applied), other != starts {
      throw CheckError(
        "at offset \(state.applied) of shard \(shard), \(broker) has expired up to \(starts), but another up to \(other)"
      )
    }
    guard state.applied >= last.applied else { return }
    logs[shard.index]?.observed = (state.applied, starts, state.oldestNeeded)
    if starts != last.starts || state.oldestNeeded != last.oldest {
      try remove(from: shard, by: broker, at: state.time, half: state.half, &ledger) {
        [oldest = state.oldestNeeded] message in
        message.offset < oldest || message.offset <= message.topic.withUnsafeBytes(state.expiry.start)
      }
    }
    // A restored log does not have them at all.
    for (number, topic) in ledger.topics.enumerated() where topic.owner == shard && !mayLackOld {
      guard let record = topic.records.last(where: { $0.offset <= topic.deleted }), record.offset >= state.oldestNeeded,
        record.offset > Bytes("t\(number)").withUnsafeBytes(state.floor)
      else { continue }
      throw CheckError("\(record) has expired, but \(broker) can read it again")
    }
  }

  /// `clock` is the latest time that the broker can have used.
  mutating func observe(
    start first: Offset, of shard: ShardID, on broker: String, clock: WallTime, _ ledger: inout Ledger
  )
    throws(CheckError)
  {
    guard let log = logs[shard.index] else { return }
    let half = ShardHalf(shard, in: ledger.map)
    try remove(from: shard, by: broker, at: max(clock, log.newest.time), half: half, &ledger) { $0.offset < first }
  }

  private mutating func remove(
    from shard: ShardID, by broker: String, at time: WallTime, half: ShardHalf?, _ ledger: inout Ledger,
    where isGone: (Message) -> Bool
  ) throws(CheckError) {
    guard var log = logs.removeValue(forKey: shard.index) else { return }
    defer { logs[shard.index] = log }
    var newest: [Int: Int] = [:]
    for index in log.messages.indices where !log.messages[index].isGone && isGone(log.messages[index]) {
      log.messages[index].goneInVersion = versions.last?.version ?? 0
      let name = log.messages[index].topic
      // Clients delete other topics too.
      if half?.has(topic: name) != false, let topic = ledger.topics.indices.first(where: { name == Bytes("t\($0)") }) {
        newest[topic] = index
      }
    }
    for (topic, index) in newest.sorted(by: { $0.key < $1.key }) {
      let message = log.messages[index]
      guard versions.contains(where: { allow($0, toDelete: index, of: log, shard, ledger.map, at: time) }) else {
        throw CheckError(
          "\(broker) has deleted offset \(message.offset) of t\(topic) in shard \(shard), but no rule allowed that")
      }
      ledger.recordLoss(of: topic, upTo: message.offset)
    }
  }

  private func allow(
    _ settings: ClusterSettings, toDelete index: Int, of log: Log, _ shard: ShardID, _ map: ShardMap, at time: WallTime
  )
    -> Bool
  {
    let message = log.messages[index]
    let rule = settings.rule(of: message.topic)
    let limits = settings.limits(of: rule)
    let end = log.ends[settings.version] ?? (Offset(.max), time)
    let age = end.time.milliseconds + Self.slackMilliseconds - message.time.milliseconds
    if let limit = limits.age, age >= limit.milliseconds { return true }
    let newer = log.messages[(index + 1)...].filter { $0.offset < end.offset && settings.rule(of: $0.topic) == rule }
    let splits = map.ancestry(of: shard).reduce(0) { $0 + map.children(of: $1).count }
    return limits.bytes.map { newer.reduce(0) { $0 + $1.bytes } >= $0 >> splits } ?? false
  }

  /// Call this for a change or a split that has announced no deletion. Its limits must keep the messages that were stored
  /// when it was asked for, in the shards of `map`, unless earlier limits have given them up.
  func requireNoDeletion(by version: UInt64, askedAt: Instant, in map: ShardMap, topics: Int) throws(CheckError) {
    let earlier = versions.filter { $0.version < version }
    // A split that is still under way has announced deletions of its own.
    guard let settings = versions.last(where: { $0.version == version }),
      earlier.allSatisfy({ $0.plannedMap.count <= map.count })
    else { return }
    let planned = settings.plannedMap.count > map.count ? settings.plannedMap : map
    for topic in (0..<topics).map({ Bytes("t\($0)") }) {
      let shard = map.shard(of: topic)
      guard let log = logs[shard.index], let time = log.messages.last(where: { $0.committedAt < askedAt })?.time
      else { continue }
      let rule = settings.rule(of: topic)
      let limits = settings.limits(of: rule)
      let size = limits.bytes.map { $0 >> (rule == nil ? planned.halvings(of: planned.shard(of: topic)) : 0) }
      var newerBytes = 0
      let doomed = log.messages.lastIndex { message in
        guard message.topic == topic, message.committedAt < askedAt, message.goneInVersion ?? version >= version
        else { return false }
        defer { newerBytes += message.bytes }
        let age = time.milliseconds - message.time.milliseconds
        return limits.age.map { (age - Self.margin.milliseconds) / 2 > $0.milliseconds } == true
          || size.map { (newerBytes - Self.margin.bytes) / 2 > $0 } == true
      }
      guard let doomed, !earlier.contains(where: { allow($0, toDelete: doomed, of: log, shard, map, at: time) })
      else { continue }
      throw CheckError(
        "version \(version) of the settings deletes offset \(log.messages[doomed].offset) of \(topic.text), but has not said so"
      )
    }
  }

  /// Whether a message is gone after the cursor that has shared a rule with topics of these filters.
  func hasLoss(after cursor: [Position], for filters: [Filter], _ ledger: Ledger) -> Bool {
    logs.contains { shard, log in
      let start = ledger.offset(of: cursor, in: ShardID(shard)) ?? .zero
      return log.messages.contains { message in
        message.isGone && message.offset > start
          && versions.contains { settings in
            let rule = settings.rule(of: message.topic)
            let earlier = settings.rules.prefix { $0 != rule }
            return filters.contains { filter in
              rule?.filter.overlaps(filter) != false && !earlier.contains { $0.filter.covers(filter) }
            }
          }
      }
    }
  }
}

extension ShardMap {
  /// How many splits by hash have divided the topics that this shard has now.
  fileprivate func halvings(of shard: ShardID) -> Int {
    let line = ancestry(of: shard)
    let children = zip(line, [ShardID(count - 1)] + line).flatMap { ancestor, heir in
      self.children(of: ancestor).filter { $0 <= heir }
    }
    return children.count { if case .hash = origin(of: $0)?.test { true } else { false } }
  }
}

extension ClusterSettings {
  fileprivate func rule(of topic: Bytes) -> Rule? {
    rules.first { rule in topic.withUnsafeBytes { rule.filter.matches($0) } }
  }
}
