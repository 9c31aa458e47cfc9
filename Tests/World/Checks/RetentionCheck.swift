internal import Core
internal import Shard

/// Checks that no replica deletes a message before settings that were in force allowed it. It knows only the committed
/// entries.
struct RetentionCheck {
  /// The error of synchronized clocks.
  private static let slackMilliseconds: Int64 = 1500

  /// The age of the retention by version. A version is in force in a shard until its log has a newer one.
  private var versions: [(version: UInt64, age: Int64, endsInShard: [Int: WallTime])] = []
  /// The newest entry of each shard, and the times of its messages.
  private var newest: [Int: (offset: Offset, time: WallTime)] = [:]
  private var messages: [Int: [(offset: Offset, time: WallTime)]] = [:]

  init(firstAge: TimeSpan) { versions = [(1, Int64(firstAge.milliseconds), [:])] }

  mutating func add(_ entries: Bytes, of shard: Int, at now: Instant) throws(CheckError) {
    do throws(ShardStateError) {
      try entries.withUnsafeBytes { memory throws(ShardStateError) in
        for entry in RecordSequence(trusting: memory) where entry.offset > newest[shard]?.offset ?? .zero {
          try add(entry, of: shard, at: now)
        }
      }
    } catch { throw CheckError("\(error)") }
  }

  private mutating func add(_ entry: RecordView, of shard: Int, at now: Instant) throws(ShardStateError) {
    newest[shard] = (entry.offset, entry.time)
    if entry.kind == .record { messages[shard, default: []].append((entry.offset, entry.time)) }
    guard entry.kind == .command else { return }
    if let child = ShardSplit(in: entry)?.child.index {
      newest[child] = newest[child] ?? newest[shard]
      messages[child] = messages[shard, default: []] + messages[child, default: []]
      for index in versions.indices {
        versions[index].endsInShard[child] = versions[index].endsInShard[shard] ?? versions[index].endsInShard[child]
      }
    }
    for case .useSettings(let settings) in try ShardCommand.decode(entry.body) {
      if settings.version > versions[versions.count - 1].version {
        versions.append((settings.version, Int64(settings.retention.age?.milliseconds ?? .max), [:]))
      }
      for index in versions.indices
      where versions[index].version < settings.version && versions[index].endsInShard[shard] == nil {
        versions[index].endsInShard[shard] = max(entry.time, SimulatedMachine.correctTime(now))
      }
    }
  }

  /// `clock` is the latest time that the broker can have used.
  func checkTrim(of shard: Int, before first: Offset, by broker: String, clock: WallTime) throws(CheckError) {
    guard let last = messages[shard]?.last(where: { $0.offset < first }) else { return }
    let now = max(clock, newest[shard]?.time ?? clock)
    let isAllowed = versions.contains {
      ($0.endsInShard[shard] ?? now).milliseconds + Self.slackMilliseconds - last.time.milliseconds >= $0.age
    }
    guard isAllowed else {
      throw CheckError(
        "\(broker) has deleted offset \(last.offset) of shard \(shard), but the settings never allowed that")
    }
  }
}
