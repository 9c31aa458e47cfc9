import Core

@testable import Raft

/// The faults, and the requests to the cluster.
extension RandomizedCluster {
  func propose() {
    guard let index = someLeader() else { return }
    let node = nodes[index]
    let count = 1 + random.below(4)
    let payloads = (0..<count).map { _ in
      proposed += 1
      return "\(proposed)"
    }
    let entries = TestNode.entries(payloads, from: node.machine.last.next, term: node.machine.term)
    _ = node.machine.propose(entries, at: clock, into: &node.output)
    processOutput(index)
  }

  /// Returns a random node that believes it is the leader.
  func someLeader() -> Int? {
    let leaders = nodes.indices.filter { isAwake($0) && nodes[$0].machine.role == .leader }
    return leaders.isEmpty ? nil : leaders[random.below(leaders.count)]
  }

  /// Applies a fault to one node, to a leader, or to about half of the nodes.
  func injectFault(_ fault: (Int) -> Void) {
    switch random.below(4) {
    case 0: if let leader = someLeader() { fault(leader) }
    case 1: for index in nodes.indices where random.below(2) == 0 { fault(index) }
    default: fault(random.below(nodes.count))
    }
  }

  func losePower(_ index: Int) {
    guard nodes[index].isUp else { return }
    nodes[index].stop()
    nodes[index].disk.losePower(&random)
    trace("\(index + 1) loses power; log after \(nodes[index].disk.cached.base) up to \(nodes[index].disk.cached.last)")
    // Its last messages may not have been sent.
    if random.below(2) == 0 { network.removeAll { $0.from == index } }
    addToHash(1)
  }

  func kill(_ index: Int) {
    guard nodes[index].isUp else { return }
    nodes[index].stop()
    nodes[index].disk.loseProcess()
    trace("\(index + 1) is killed")
    addToHash(2)
    guard random.below(3) == 0 else { return }
    // The machine can fail soon after the process, when a new process already runs.
    stalledUntil[index] = clock + .milliseconds(1000)
    schedule(after: 20 + random.below(400)) { $0.losePower(index) }
    if random.below(2) == 0 { restart(index) }
  }

  /// Isolates a new leader, or stops it soon.
  func disturb(newLeader index: Int) {
    if let mutedLeader { connect(mutedLeader) }
    mutedLeader = nil
    if random.below(100) < mix.mutedLeaders {
      mutedLeader = index
      for other in nodes.indices { blocked[index * RandomizedCluster.size + other] = true }
    } else if random.below(100) < mix.earlyDeaths {
      schedule(after: random.below(40)) { $0.random.below(3) == 0 ? $0.isolate(index) : $0.losePower(index) }
    }
  }

  /// Kills a follower before its disk has synced the received entries, and restarts it with the content of the page
  /// cache.
  ///
  /// Only just enough other nodes receive the entries. Then the follower loses power, and the others elect a leader.
  func loseUnsyncedEntries() {
    guard let leader = someLeader() else { return }
    let voters = nodes.indices.filter {
      $0 != leader && nodes[leader].machine.membership.isVoter(nodes[$0].id) && nodes[$0].isUp
    }
    guard voters.count >= 2 else { return }
    var others = voters
    let victim = others.remove(at: random.below(others.count))
    while others.count > (voters.count + 1) / 2 { others.remove(at: random.below(others.count)) }
    for bystander in others { isolate(bystander, from: nodes.indices.filter { !others.contains($0) }) }
    stalledUntil[victim] = clock + .milliseconds(5000)
    propose()
    let isUnsynced = 20 + random.below(100)
    schedule(after: isUnsynced) {
      $0.kill(victim)
      if !$0.nodes[victim].isUp { $0.restart(victim) }
    }
    schedule(after: isUnsynced + 50 + random.below(300)) {
      $0.losePower(victim)
      $0.restart(victim)
      $0.stalledUntil[victim] = $0.clock
      for index in others + [victim] { $0.connect(index) }
      $0.isolate(leader, from: Array($0.nodes.indices))
    }
  }

  func connect(_ index: Int) {
    for other in nodes.indices {
      blocked[index * RandomizedCluster.size + other] = false
      blocked[other * RandomizedCluster.size + index] = false
    }
  }

  func isolate(_ index: Int, from others: [Int]) {
    for other in others {
      blocked[index * RandomizedCluster.size + other] = true
      blocked[other * RandomizedCluster.size + index] = true
    }
  }

  func restartOne() {
    let down = nodes.indices.filter { !nodes[$0].isUp }
    if !down.isEmpty { restart(down[random.below(down.count)]) }
  }

  func restart(_ index: Int) {
    restarts += 1
    checked[index] = .zero
    applied[index] = nodes[index].disk.cached.snapshot?.state ?? .zero
    nodes[index].start(at: clock)
    trace("\(index + 1) \(nodes[index].traceText)")
    processOutput(index)
  }

  /// Removes some of the faults that prevent an election.
  func repairSomeNodes() {
    for index in nodes.indices where random.below(3) != 0 {
      connect(index)
      pausedUntil[index] = clock
      stalledUntil[index] = clock
      if !nodes[index].isUp { restart(index) }
    }
  }

  func partition() {
    for link in blocked.indices { blocked[link] = false }
    switch random.below(4) {
    case 0: break
    case 1:
      // Two partitions.
      let side = random.next()
      for from in nodes.indices {
        for to in nodes.indices where side >> from & 1 != side >> to & 1 {
          blocked[from * RandomizedCluster.size + to] = true
        }
      }
    case 2: isolate(random.below(nodes.count))
    default:
      for link in blocked.indices { blocked[link] = random.below(3) == 0 }
    }
  }

  /// Cuts off one node in one or both directions.
  func isolate(_ alone: Int) {
    let direction = random.below(3)
    for other in nodes.indices {
      if direction != 0 { blocked[alone * RandomizedCluster.size + other] = true }
      if direction != 1 { blocked[other * RandomizedCluster.size + alone] = true }
    }
  }

  func changeMembership() {
    guard let index = someLeader() else { return }
    var ids = nodes.map(\.id)
    for place in ids.indices.dropLast() { ids.swapAt(place, place + random.below(ids.count - place)) }
    let voters = 1 + random.below(5)
    let learners = random.below(ids.count - voters + 1)
    let target = Membership(voters: Array(ids.prefix(voters)), learners: Array(ids.dropFirst(voters).prefix(learners)))
    // While a change is pending, the leader does not accept a new one.
    let change = ObservedMembershipChange(requestedAt: clock, before: nodes[index].machine.membership, target: target)
    if nodes[index].machine.membershipChange == nil { questions[index] = change }
    _ = nodes[index].machine.changeMembership(to: target, at: clock, into: &nodes[index].output)
    processOutput(index)
  }

  /// Checks a membership that a leader has appended: the future voters must have replied since the change was
  /// requested.
  func check(_ membership: Membership, at index: Int) {
    guard nodes[index].machine.role == .leader, let change = questions[index], membership.voters == change.target.voters
    else { return }
    questions[index] = nil
    guard membership.voters != change.before.voters else { return }
    if !membership.isQuorum({ $0 == nodes[index].id || change.answered.contains($0) }) {
      ledger.fail(
        "\(nodes[index].id.short) changes the members to \(membership) without replies from the future voters")
    }
    guard random.below(100) < mix.splitChanges else { return }
    let before = change.before
    let target = change.target
    let leaving = nodes.indices.filter { $0 != index && before.isVoter(nodes[$0].id) && !target.isVoter(nodes[$0].id) }
    for each in leaving { isolate(each, from: nodes.indices.filter { !leaving.contains($0) }) }
  }

  func transfer() {
    guard let index = someLeader() else { return }
    let target = random.below(2) == 0 ? nil : nodes[random.below(nodes.count)].id
    _ = nodes[index].machine.transferLeadership(to: target, at: clock, into: &nodes[index].output)
    processOutput(index)
  }

  func takeSnapshot(_ index: Int) {
    let node = nodes[index]
    guard node.isUp, node.disk.isIdle else { return }
    let cached = node.disk.cached
    let state = min(node.machine.committed, node.machine.durable)
    guard state > cached.base.offset, state >= (cached.snapshot?.state ?? .zero) else { return }
    // The log keeps some of its old entries, or none.
    let base = Offset(state.value - UInt64(random.below(Int(state.value - cached.base.offset.value) + 1)))
    let term = node.machine.term(at: base)!
    let mark = SnapshotMark(
      state: state, base: LogPosition(offset: base, term: term), membership: node.disk.membership(at: base))
    trace("\(index + 1) takes a \(mark.traceText)")
    node.disk.keepSnapshot(mark)
    node.machine.snapshotTaken(state)
    node.machine.compacted(upTo: base)
  }
}

/// A membership change that a leader was asked for, and the nodes that have answered a heartbeat since.
struct ObservedMembershipChange {
  let requestedAt: Instant
  let before: Membership
  let target: Membership
  var answered: Set<NodeID> = []
}
