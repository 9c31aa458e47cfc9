internal import Core
internal import Placement
internal import Replica

// A report is u32 length, u32 age in milliseconds, and its fields.

extension NodeReport: Coded {
  fileprivate static let headerSize = 8
  static let blanks = [NodeReport(node: .blank, json: Bytes())]

  func encode(age: TimeSpan, into buffer: inout ByteBuffer) {
    let start = buffer.count
    buffer.append(littleEndian: UInt32(0))
    buffer.append(littleEndian: UInt32(clamping: age.nanoseconds / 1_000_000))
    do throws(CodingError) { try Coder.encode(self, into: &buffer) } catch {
      preconditionFailure("a report has no limits, but: \(error)")
    }
    buffer.store(littleEndian: UInt32(buffer.count - start), at: start)
  }

  func coded(by c: Coder) -> NodeReport {
    let node = c.value(node)
    let blank = Shard(id: .blank, isLeader: false, term: 0, committed: 0, topics: 0, json: Bytes())
    return NodeReport(
      node: node, json: c.bytes(json, atMost: unlimited), connections: c.number(connections),
      published: c.number(published), delivered: c.number(delivered), publishRate: c.number(publishRate),
      deliverRate: c.number(deliverRate),
      problems: c.list(problems, atMost: unlimited, blank: "") { c.text($0, atMost: unlimited) },
      shards: c.list(shards, atMost: unlimited, blank: blank) { shard in c.growing { shard.coded(by: c, of: node) } },
      behind: c.number(behind),
      latencies: latencies.coded(by: c),
      totals: c.list(totals, atMost: mostNames, blank: ("", 0)) {
        (c.text($0.name, atMost: unlimited), c.number($0.value))
      }, retained: c.number(retained), unreachable: c.nodes(unreachable), health: health.coded(by: c),
      memory: c.number(memory),
      notices: c.list(notices, atMost: unlimited, blank: "") { c.text($0, atMost: unlimited) },
      unsteady: c.nodes(unsteady), fingerprints: c.list(fingerprints, atMost: mostNames),
      ignoredOptions: c.list(ignoredOptions, atMost: mostNames, blank: "") { c.text($0, atMost: unlimited) },
      mapVersion: c.optional(mapVersion, blank: 0) { c.number($0, atMost: unlimited) },
      disk: c.optional(disk, blank: Disk()) {
        Disk(
          freeBytes: c.number($0.freeBytes), isFull: c.flag($0.isFull), emptyLogBytes: c.number($0.emptyLogBytes),
          bytesForLogs: c.number($0.bytesForLogs), mostShards: c.number($0.mostShards))
      }, unproven: c.list(unproven, atMost: unlimited), newestLevel: c.value(newestLevel),
      lacksRules: c.flag(lacksRules), erasure: c.optional(erasure),
      rulesFrom: c.optional(rulesFrom, blank: "") { c.text($0, atMost: unlimited) })
  }
}

/// Only the length of its message limits the parts of a report.
private let unlimited = Int(UInt32.max)
/// Of transports, and of the totals of plug-ins.
private let mostNames = 255

extension NodeReport.Shard {
  fileprivate func coded(by c: Coder, of node: NodeID) -> Self {
    let id = ShardID(c.number(id.value))
    let conditions: [ReplicaView.Condition] = [.ok, .full, .failed]
    return Self(
      id: id, isLeader: c.flag(isLeader), lacksReplica: c.flag(lacksReplica), term: c.number(term),
      committed: c.number(committed), topics: c.number(topics),
      leaderStatus: c.optional(leaderStatus, blank: ShardStatus(shard: id, voters: [], leader: node)) {
        $0.coded(by: c)
      }, json: c.bytes(json, atMost: unlimited),
      condition: conditions[c.number(conditions.prefix { $0 != condition }.count, atMost: conditions.count - 1)],
      leader: c.optional(leader), voters: c.nodes(voters), bytesForSplit: c.number(bytesForSplit)
    )
  }
}

extension ShardStatus {
  /// The shard and the leader are known from the report.
  fileprivate func coded(by c: Coder) -> Self {
    var status = self
    status.voters = c.nodes(voters)
    status.unhealthy = c.list(unhealthy, atMost: unlimited, blank: UnhealthyMember(.blank, .absent)) {
      UnhealthyMember(c.value($0.node), c.choice($0.reason))
    }
    status.slowVoters = c.nodes(slowVoters)
    status.isChanging = c.flag(isChanging)
    status.load = c.number(load)
    status.committed = Offset(c.number(committed.value))
    status.replicated = Offset(c.number(replicated.value))
    status.learners = c.list(learners, atMost: unlimited, blank: LearnerStatus(id: .blank, isCaughtUp: false)) {
      LearnerStatus(id: c.value($0.id), isCaughtUp: c.flag($0.isCaughtUp))
    }
    return status
  }
}

extension BrokerHealth {
  fileprivate func coded(by c: Coder) -> Self {
    func time(_ span: TimeSpan) -> TimeSpan {
      TimeSpan(nanoseconds: Int64(c.number(UInt32(clamping: span.nanoseconds / 1000))) * 1000)
    }
    var health = self
    health.disk = c.choice(disk)
    health.lacksInodes = c.flag(lacksInodes)
    health.syncTimes = c.optional(syncTimes, blank: SyncTimes(shortest: .zero, longest: .zero)) {
      SyncTimes(shortest: time($0.shortest), longest: time($0.longest))
    }
    health.impairment.hasBadDisk = c.flag(impairment.hasBadDisk)
    health.impairment.unreachedBy = c.number(impairment.unreachedBy, atMost: unlimited)
    health.impairment.hasSlowDisk = c.flag(impairment.hasSlowDisk)
    health.impairment.keepsPausing = c.flag(impairment.keepsPausing)
    health.impairment.hasFailedLately = c.flag(impairment.hasFailedLately)
    return health
  }
}

extension LatencyTable {
  fileprivate func coded(by c: Coder) -> LatencyTable {
    LatencyTable(
      c.list(byTransport, atMost: mostNames, blank: ("", LatencyHistogram())) { name, histogram in
        let name = c.text(name, atMost: unlimited)
        return (
          name,
          LatencyHistogram(
            counts: c.list(histogram.counts.map(UInt32.init(clamping:)), atMost: unlimited, blank: 0, c.number))
        )
      })
  }
}

extension Coder {
  fileprivate func nodes(_ nodes: [NodeID]) -> [NodeID] { list(nodes, atMost: unlimited) }
}

/// Decodes a sequence of reports. Stops at the first invalid one.
struct NodeReportDecoder {
  private var rest: Bytes

  init(_ bytes: Bytes) { rest = bytes }

  mutating func next() -> (NodeReport, age: TimeSpan)? {
    guard rest.count >= NodeReport.headerSize else { return nil }
    func number(at position: Int) -> Int { rest.withBytes { Int($0.littleEndian(UInt32.self, at: position)) } }
    let length = number(at: 0)
    let age = number(at: 4)
    guard (NodeReport.headerSize...rest.count).contains(length),
      let found = try? NodeReport(decoding: rest.slice(NodeReport.headerSize..<length))
    else { return nil }
    rest = rest.slice(length..<rest.count)
    return (found, .milliseconds(age))
  }
}
