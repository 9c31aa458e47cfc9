import Core

@testable import Raft

/// A cluster of five replicas with random events from a seed. Every step is checked.
final class RandomizedCluster {
  struct Envelope {
    var from: Int
    var to: Int
    var message: RaftMessage
  }

  static let size = 5
  /// The maximum number of messages in transit. The oldest ones above it are lost.
  private static let networkLimit = 400

  var random: SeededGenerator
  var mix: FaultMix
  let ledger = Ledger()
  private(set) var nodes: [TestNode] = []
  var network: [Envelope] = []
  /// Whether a link is cut: `blocked[from * size + to]`.
  var blocked: [Bool]
  var pausedUntil: [Instant]
  /// The time until which the disk completes nothing.
  var stalledUntil: [Instant]
  /// Events that happen at a later step.
  private var scheduledEvents: [(step: Int, happens: (RandomizedCluster) -> Void)] = []
  /// The leader whose messages are lost.
  var mutedLeader: Int?
  private var buffer = ByteBuffer()
  var clock = Instant.zero
  var proposed = 0
  private(set) var steps = 0
  /// A hash of all events so far, in order.
  private(set) var traceHash: UInt64 = 0
  private(set) var leaderships = 0
  var restarts = 0

  /// Receives a description of every step, for debugging.
  var traceHandler: ((String) -> Void)?

  func trace(_ line: @autoclosure () -> String) {
    if let traceHandler { traceHandler("\(steps) \(clock.nanoseconds / 1_000_000)ms \(line())") }
  }

  init(seed: UInt64, mix chosen: FaultMix? = nil) {
    random = SeededGenerator(seed: seed)
    mix = chosen ?? FaultMix(&random)
    blocked = [Bool](repeating: false, count: RandomizedCluster.size * RandomizedCluster.size)
    pausedUntil = [Instant](repeating: .zero, count: RandomizedCluster.size)
    stalledUntil = pausedUntil
    let ids = (1...RandomizedCluster.size).map { NodeID(UInt64($0)) }
    let voters = random.below(2) == 0 ? 3 : RandomizedCluster.size
    let membership = Membership(voters: Array(ids.prefix(voters)), learners: Array(ids.dropFirst(voters)))
    // Small limits make rare situations likely. All replicas of a group have the same settings.
    let appendBytes = [60, 60, 120, 300][random.below(4)]
    let heartbeat = 50 + random.below(50)
    let electionMinimum = heartbeat * (2 + random.below(3))
    let electionMaximum = electionMinimum + 50 + random.below(300)
    for id in ids {
      let node = TestNode(id, membership: membership, seed: random.next(), ledger: ledger) { settings in
        settings.maximumAppendBytes = appendBytes
        settings.heartbeatInterval = .milliseconds(heartbeat)
        settings.minimumElectionTimeout = .milliseconds(electionMinimum)
        settings.maximumElectionTimeout = .milliseconds(electionMaximum)
        settings.leaseMargin = .milliseconds(heartbeat / 4)
      }
      node.isDiskSlow = true
      nodes.append(node)
      node.start(at: clock)
    }
  }

  var committed: Int { ledger.committed.count }

  /// Runs `count` steps, or until an invariant is violated.
  func run(steps count: Int) {
    let end = steps + count
    while steps < end, ledger.violations.isEmpty { step() }
  }

  /// Removes all faults and runs until the cluster is stable. Returns false if that takes too long.
  func heal() -> Bool {
    mix = FaultMix()
    scheduledEvents = []
    for index in blocked.indices { blocked[index] = false }
    for index in nodes.indices {
      pausedUntil[index] = clock
      stalledUntil[index] = clock
      if !nodes[index].isUp { restart(index) }
    }
    let limit = clock + .seconds(60)
    while clock < limit, ledger.violations.isEmpty {
      for _ in 0..<200 where ledger.violations.isEmpty { step() }
      if isStable { return true }
    }
    return false
  }

  /// Whether there is one leader, and all members have almost all of its committed entries.
  private var isStable: Bool {
    guard
      let leading = nodes.indices.first(where: {
        nodes[$0].machine.role == .leader && nodes[$0].machine.hasQuorum(at: clock)
      })
    else { return false }
    let end = nodes[leading].machine.committed
    let membership = nodes[leading].machine.membership
    guard !membership.isJoint, end.value > 0 else { return false }
    let members = nodes.filter { membership.contains($0.id) }
    return members.allSatisfy { $0.machine.committed.value + 20 >= end.value && $0.machine.leader == nodes[leading].id }
      && nodes[leading].machine.last.value <= end.value + 40
  }

  private func step() {
    steps += 1
    clock = clock + TimeSpan(nanoseconds: Int64(random.below(mix.stepMicroseconds)) * 1000)
    if let place = scheduledEvents.firstIndex(where: { $0.step <= steps }) {
      return scheduledEvents.remove(at: place).happens(self)
    }
    let draw = random.below(10_000)
    if draw < mix.proposals { return propose() }
    var bound = mix.proposals
    func falls(_ weight: Int) -> Bool {
      bound += weight
      return draw < bound
    }
    if falls(mix.powerCuts + mix.kills + mix.partitions), someLeader() == nil, random.below(4) != 0 {
      // A cluster without a leader tests little.
      return repairSomeNodes()
    }
    bound = mix.proposals
    if falls(mix.powerCuts) { return injectFault { losePower($0) } }
    if falls(mix.kills) { return injectFault { kill($0) } }
    if falls(mix.partitions) { return partition() }
    if falls(mix.pauses) { return injectFault { pausedUntil[$0] = clock + .milliseconds(random.below(2000)) } }
    if falls(mix.diskStalls) { return injectFault { stalledUntil[$0] = clock + .milliseconds(random.below(3000)) } }
    if falls(mix.unsyncedLosses) { return loseUnsyncedEntries() }
    if falls(mix.membershipChanges) { return changeMembership() }
    if falls(mix.transfers) { return transfer() }
    if falls(mix.snapshots) { return takeSnapshot(random.below(nodes.count)) }
    if falls(mix.powerCuts + mix.kills > 0 ? 150 : 0) { return restartOne() }
    if falls(600) { return tick() }
    if random.below(100) < mix.diskShare || network.isEmpty {
      if !disk() { tick() }
    } else {
      deliver()
    }
  }

  private func tick() {
    for index in nodes.indices where isAwake(index) {
      nodes[index].machine.tick(at: clock, into: &nodes[index].output)
      processOutput(index)
    }
  }

  func isAwake(_ index: Int) -> Bool { nodes[index].isUp && pausedUntil[index] <= clock }

  /// Completes one disk operation. Returns false if there is none.
  private func disk() -> Bool {
    let first = random.below(nodes.count)
    for index in (0..<nodes.count).map({ (first + $0) % nodes.count }) {
      let node = nodes[index]
      guard node.isUp, !node.disk.isIdle, stalledUntil[index] <= clock else { continue }
      // The term and vote are written independently of the log.
      let isHardState = node.disk.logQueue.isEmpty || (!node.disk.hardStateQueue.isEmpty && random.below(2) == 0)
      if isHardState { node.completeHardState(at: clock) } else { node.completeLog(at: clock) }
      processOutput(index)
      return true
    }
    return false
  }

  private func deliver() {
    let place = random.below(min(network.count, mix.reordering))
    let envelope = network[place]
    if random.below(1000) >= mix.duplication { network.remove(at: place) }
    guard random.below(1000) >= mix.loss, !blocked[envelope.from * RandomizedCluster.size + envelope.to],
      isAwake(envelope.to)
    else { return }
    let node = nodes[envelope.to]
    addToHash(UInt64(envelope.from * 16 + envelope.to))
    trace("\(envelope.from + 1)→\(envelope.to + 1) \(envelope.message.traceText)")
    node.machine.receive(envelope.message, from: nodes[envelope.from].id, at: clock, into: &node.output)
    processOutput(envelope.to)
  }

  /// Processes the output of one node after an event.
  func processOutput(_ index: Int) {
    let node = nodes[index]
    while true {
      node.submitDiskRequests()
      let output = node.output
      guard !output.isEmpty else { return }
      node.output.removeAll()
      ledger.check(facts: output.facts, at: node.id)
      for fact in output.facts { trace("  \(index + 1) \(fact.traceText)") }
      for fact in output.facts { handle(fact, at: index) }
      if let offset = output.committed { commit(offset, at: index) }
      for message in output.messages { send(message.message, from: index, to: message.to) }
      for beat in output.heartbeats { send(.heartbeat(beat.heartbeat), from: index, to: beat.to) }
      for reply in output.heartbeatReplies {
        send(.heartbeatReply(reply.reply), from: index, to: reply.to)
        let leader = Int(reply.to.value) - 1
        if let change = questions[leader], reply.reply.sentAt >= change.requestedAt {
          questions[leader]?.answered.insert(node.id)
        }
      }
      for fetch in output.fetches { node.machine.fetched(fetch, node.fetch(fetch), at: clock, into: &node.output) }
      for read in output.snapshotReads {
        let answer = node.read(read)
        node.machine.snapshotRead(read, answer?.bytes, isLast: answer?.isLast ?? false, at: clock, into: &node.output)
      }
      if output.facts.contains(where: { if case .snapshotNeeded = $0 { true } else { false } }) { takeSnapshot(index) }
    }
  }

  private func handle(_ fact: RaftFact, at index: Int) {
    if case .snapshotInstalled(let mark) = fact { applied[index] = max(applied[index], mark.state) }
    if case .membershipChanged(let membership, _) = fact { check(membership, at: index) }
    guard case .becameLeader(let term, _) = fact else { return }
    leaderships += 1
    disturb(newLeader: index)
    addToHash(term)
    ledger.check(leader: nodes[index].id, term: term, log: nodes[index].disk.cached)
    // A leader that was elected late in an earlier term than that of the lease commits nothing.
    for other in nodes.indices
    where other != index && nodes[other].isUp && nodes[other].machine.term < term
      && nodes[other].machine.hasLease(at: clock)
    {
      ledger.fail("lease: \(nodes[other].id.short) holds one while \(nodes[index].id.short) is elected in term \(term)")
    }
  }

  /// For each leader, the membership change that it was asked for.
  var questions = [ObservedMembershipChange?](repeating: nil, count: RandomizedCluster.size)
  /// The committed offsets that were already checked since the start of the process.
  var checked = [Offset](repeating: .zero, count: RandomizedCluster.size)
  /// The offsets up to which the state machine has the entries, including those in its snapshot.
  var applied = [Offset](repeating: .zero, count: RandomizedCluster.size)

  private func commit(_ offset: Offset, at index: Int) {
    addToHash(offset.value)
    trace("  \(index + 1) commits up to \(offset)")
    let node = nodes[index]
    if applied[index] < node.disk.cached.base.offset {
      ledger.fail("\(node.id.short) passes over entries \(applied[index].next) to \(node.disk.cached.base.offset)")
    }
    ledger.check(committed: offset, after: checked[index], log: node.disk.cached, at: node.id, term: node.machine.term)
    checked[index] = offset
    applied[index] = max(applied[index], offset)
  }

  /// Sends a message. The hash covers its encoded bytes.
  private func send(_ message: RaftMessage, from: Int, to node: NodeID) {
    ledger.check(promise: message, disk: nodes[from].disk, at: nodes[from].id)
    if network.count >= RandomizedCluster.networkLimit { network.removeFirst(RandomizedCluster.networkLimit / 4) }
    buffer.removeAll()
    message.encode(into: &buffer)
    addToHash(UInt64(buffer.withUnsafeBytes { CRC32C.of($0) }))
    network.append(Envelope(from: from, to: Int(node.value) - 1, message: message))
  }

  func schedule(after count: Int, _ happens: @escaping (RandomizedCluster) -> Void) {
    scheduledEvents.append((steps + count, happens))
  }

  func addToHash(_ value: UInt64) { traceHash = StableHash.mixed(traceHash, value) }
}
