internal import Core

// Chooses the brokers for each shard. The goals, in this order: enough replicas, different racks, an even load, few
// moves.

extension PlanningState {
  /// Keeps replicas where they are, except on leaving and lost brokers. Learners on dead brokers are given up sooner,
  /// because they do not protect any data yet.
  mutating func assignCurrentReplicas() {
    for shard in shards.indices {
      for voter in shards[shard].voters where !brokers[voter].isLost && !brokers[voter].isLeaving {
        if !shards[shard].lost.contains(voter) { assign(shard, to: voter) }
      }
      for learner in shards[shard].learners where brokers[learner].keepsLearners && !brokers[learner].isLeaving {
        if !shards[shard].lost.contains(learner) { assign(shard, to: learner) }
      }
    }
  }

  /// Removes replicas above the wanted number, which exist during a move or after the number was lowered. Dead brokers
  /// go first, then unhealthy replicas, then those that share a rack, then the broker with the most replicas.
  mutating func removeExcessReplicas() {
    for shard in shards.indices {
      while targets[shard].count > policy.replicas {
        var worst = targets[shard][0]
        for candidate in targets[shard].dropFirst() where isWorse(candidate, than: worst, in: shard) {
          worst = candidate
        }
        unassign(shard, from: worst)
      }
    }
  }

  private func isWorse(_ a: Int, than b: Int, in shard: Int) -> Bool {
    if isLive(a) != isLive(b) { return !isLive(a) }
    if isHealthy(a, for: shard) != isHealthy(b, for: shard) { return !isHealthy(a, for: shard) }
    let sharingA = rackConflicts(shard, a)
    let sharingB = rackConflicts(shard, b)
    if sharingA != sharingB { return sharingA > sharingB }
    if replicaCounts[a] != replicaCounts[b] { return replicaCounts[a] > replicaCounts[b] }
    let votesA = shards[shard].voters.contains(a)
    let votesB = shards[shard].voters.contains(b)
    if votesA != votesB { return !votesA }
    if (a == shards[shard].leader) != (b == shards[shard].leader) { return b == shards[shard].leader }
    return a > b
  }

  /// Chooses brokers for missing replicas, starting with the shard that has the fewest live ones. Returns whether no
  /// replica was missing and no broker with replicas is dead. Only then may shards be moved for balance.
  mutating func assignMissingReplicas() -> Bool {
    let incomplete = shards.indices.filter { targets[$0].count < policy.replicas }
    let ordered = incomplete.sorted { a, b in
      let liveA = targets[a].count(where: isLive)
      let liveB = targets[b].count(where: isLive)
      return liveA != liveB ? liveA < liveB : a < b
    }
    for shard in ordered {
      while targets[shard].count < policy.replicas, let receiver = bestBroker(for: shard) {
        assign(shard, to: receiver)
      }
    }
    return incomplete.isEmpty && brokers.indices.allSatisfy { isLive($0) || replicaCounts[$0] == 0 }
  }

  private func bestBroker(for shard: Int) -> Int? {
    var best: Int?
    for candidate in brokers.indices where canReceive(candidate, shard) {
      guard let current = best else {
        best = candidate
        continue
      }
      let sharingA = rackConflicts(shard, candidate)
      let sharingB = rackConflicts(shard, current)
      if sharingA != sharingB {
        if sharingA < sharingB { best = candidate }
      } else if (replicaCounts[candidate], loads[candidate]) < (replicaCounts[current], loads[current]) {
        best = candidate
      }
    }
    return best
  }

  /// Moves replicas to different racks, then balances their number, within the limit of the policy.
  mutating func balance() {
    var underWay = shards.indices.count { !isSettled($0) }
    while underWay < policy.maximumMoves, let move = rackMove() ?? balancingMove() {
      unassign(move.shard, from: move.from)
      assign(move.shard, to: move.to)
      underWay += 1
    }
  }

  private struct Move {
    let shard: Int
    let from: Int
    let to: Int
  }

  /// Moves a replica that shares its rack to a broker in a rack without one. The brokers with the most replicas come
  /// first, so that the same move also improves the balance.
  private func rackMove() -> Move? {
    var best: Move?
    for shard in shards.indices where isSettled(shard) {
      for from in targets[shard] where rackConflicts(shard, from) > 0 {
        if let best, replicaCounts[best.from] >= replicaCounts[from] { continue }
        let free = brokers.indices.filter {
          canReceive($0, shard) && rackConflicts(shard, $0, without: from) == 0
        }
        guard let to = free.min(by: { (replicaCounts[$0], $0) < (replicaCounts[$1], $1) }) else { continue }
        best = Move(shard: shard, from: from, to: to)
      }
    }
    return best
  }

  /// Moves a replica from a broker to one that has at least two fewer. The largest difference comes first, then the
  /// shard with the lowest load, and preferably one that the broker does not lead.
  private func balancingMove() -> Move? {
    let sources = brokers.indices.filter { brokers[$0].acceptsReplicas }.sorted {
      (-replicaCounts[$0], $0) < (-replicaCounts[$1], $1)
    }
    let receivers = sources.sorted { (replicaCounts[$0], loads[$0], $0) < (replicaCounts[$1], loads[$1], $1) }
    for from in sources {
      for to in receivers {
        guard replicaCounts[from] - replicaCounts[to] >= 2 else { break }
        let movable = shards.indices.filter { shard in
          isSettled(shard) && targets[shard].contains(from) && canReceive(to, shard)
            && rackConflicts(shard, to, without: from) <= rackConflicts(shard, from)
        }
        let lightest = movable.min { a, b in
          let leadsA = shards[a].leader == from ? 1 : 0
          let leadsB = shards[b].leader == from ? 1 : 0
          return (leadsA, shards[a].load, a) < (leadsB, shards[b].load, b)
        }
        if let lightest { return Move(shard: lightest, from: from, to: to) }
      }
    }
    return nil
  }
}
