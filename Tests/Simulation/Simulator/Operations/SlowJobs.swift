internal import Core
internal import Raft
internal import Replica
internal import Shard

/// Makes the background jobs of brokers slow, so that the state changes while they run.
///
/// The logs of the simulator are so small that a census, an erasure or a snapshot would take no time. So single reads end
/// late, at random and when a command has just begun a job, and the thread for all other jobs is held up.
/// A result is most dangerous while a change is appended but not applied, so some jobs end exactly then.
final class SlowJobs {
  struct Read {
    let shard: ShardID
    let endsAt: Instant
    let report: () -> Void
  }

  /// A job begins in the tick after its command.
  private static let timeToBegin = TimeSpan.milliseconds(70)

  private var reads: [Read] = []
  /// By shard, the newest such command, and when the first replica has applied it. It is only used for lookup.
  private var applied: [ShardID: (offset: Offset, at: Instant)] = [:]
  private var random: SeededGenerator
  /// By shard, the newest entry that a leader has sent. It is only used for lookup.
  private var sent: [ShardID: Offset] = [:]

  init(seed: UInt64) { random = SeededGenerator(seed: seed ^ 0x736c_6f77) }

  func performNextAction(_ cluster: SimulatedCluster) {
    guard cluster.injectsFaults else { return }
    cluster.after(.milliseconds(random.below(6000))) { self.performNextAction(cluster) }
    let broker = cluster.brokers[random.below(cluster.plan.brokers)]
    hold("journal-folders", of: broker, milliseconds: random.below(2000), cluster)
  }

  func delay(readOf shard: ShardID, _ cluster: SimulatedCluster, report: @escaping () -> Void) {
    let mayBeginJob = applied[shard].map { cluster.now - $0.at < Self.timeToBegin } == true
    guard random.below(100) < (mayBeginJob ? 80 : 1) else { return report() }
    let end = cluster.now + .milliseconds(random.below(mayBeginJob ? 3000 : 500))
    reads.append(Read(shard: shard, endsAt: end, report: report))
    cluster.at(end) { self.endReads { $0.endsAt <= end } }
  }

  func endReads(where isDue: (Read) -> Bool) {
    let due = reads.filter(isDue)
    reads.removeAll(where: isDue)
    for read in due { read.report() }
  }

  func observe(
    _ output: borrowing ReplicaOutput, of shard: ShardID, on broker: SimulatedMachine, _ cluster: SimulatedCluster
  ) {
    guard cluster.injectsFaults else { return }
    if let offset = output.commits.compactMap(Self.lastChange).last, offset > applied[shard]?.offset ?? .zero {
      applied[shard] = (offset, cluster.now)
    }
    for addressed in output.messages {
      guard case .raft(.append(let append), _) = addressed.message, let offset = Self.lastChange(in: append.entries),
        offset > sent[shard] ?? .zero
      else { continue }
      sent[shard] = offset
      guard random.below(5) > 0 else { continue }
      cluster.after(.zero) { self.endReads { $0.shard == shard } }
      hold("journal-folders", of: broker, milliseconds: 0, cluster)
      for other in cluster.brokers { hold("journal", of: other, milliseconds: 20 + random.below(80), cluster) }
    }
  }

  private func hold(_ name: String, of broker: SimulatedMachine, milliseconds: Int, _ cluster: SimulatedCluster) {
    for thread in broker.process?.threads ?? [] where thread.name == name {
      thread.heldUntil = cluster.now + .milliseconds(milliseconds)
      thread.wake()
    }
  }

  /// The last entry with a command that begins jobs, and outdates others. `RetentionCheck` reports invalid commands.
  private static func lastChange(in entries: Bytes) -> Offset? {
    var last: Offset?
    entries.withUnsafeBytes { memory in
      for entry in RecordSequence(trusting: memory) where entry.kind == .command {
        for command in (try? ShardCommand.decode(entry.body)) ?? [] {
          switch command {
          case .useRules, .recount, .split, .eraseDeleted: last = entry.offset
          default: break
          }
        }
      }
    }
    return last
  }
}
