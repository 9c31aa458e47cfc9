internal import Core

extension PlanningState {
  /// The next step that moves a shard towards its target. No step leaves its voters without a live majority.
  func nextStep(of index: Int) -> PlacementStep? {
    let shard = shards[index]
    let target = targets[index]
    guard let leader = shard.leader, isLive(leader), shard.voters.contains(leader), !shard.isChanging else {
      return nil
    }
    // Without a live majority nothing can be committed, including a change of members.
    guard hasLiveMajority(shard.voters) else { return nil }

    if !brokers[leader].canLead, let successor = nextLeader(of: index) {
      return .transferLeadership(shard.id, to: brokers[successor].id)
    }
    // Allow at most one extra voter, because each one increases the size of a majority. Remove unwanted voters before
    // adding others.
    if shard.voters.count > policy.replicas {
      if let step = removal(from: index, where: { _ in true }) { return step }
    } else if let ready = target.first(where: { shard.caughtUp.contains($0) && isLive($0) }),
      hasLiveMajority(shard.voters + [ready])
    {
      return .promote(shard.id, brokers[ready].id)
    }
    if let useless = shard.learners.first(where: { !target.contains($0) }) {
      return .remove(shard.id, brokers[useless].id)
    }
    if let missing = target.first(where: { !shard.voters.contains($0) && !shard.learners.contains($0) }) {
      return .addLearner(shard.id, brokers[missing].id)
    }
    // A lost broker without a replacement keeps its vote, because it may return. A leaving broker is removed even
    // without a replacement, if other voters remain.
    guard !target.isEmpty, target.allSatisfy(shard.voters.contains) else { return nil }
    return removal(from: index, where: { self.brokers[$0].isLeaving })
  }

  /// Removes one voter that is no longer wanted. Dead and unhealthy voters come first, because they reduce the margin of
  /// the majority.
  private func removal(from index: Int, where isEligible: (Int) -> Bool) -> PlacementStep? {
    let shard = shards[index]
    let unwanted = shard.voters.filter { !targets[index].contains($0) && isEligible($0) }
    func worth(_ voter: Int) -> Int { isHealthy(voter, for: index) ? 2 : isLive(voter) ? 1 : 0 }
    for voter in unwanted.sorted(by: { (worth($0), $0) < (worth($1), $1) }) {
      let rest = shard.voters.filter { $0 != voter }
      guard hasLiveMajority(rest), worth(voter) < 2 || hasHealthyMajority(rest, of: index) || brokers[voter].isLeaving
      else { continue }
      guard voter == shard.leader else { return .remove(shard.id, brokers[voter].id) }
      if let successor = nextLeader(of: index) { return .transferLeadership(shard.id, to: brokers[successor].id) }
    }
    return nil
  }

  /// The next leader: of the wanted voters, the one that leads the fewest shards. An unhealthy voter is the last choice, so
  /// that a broker can be drained even if all disks are full.
  private func nextLeader(of index: Int) -> Int? {
    let leading = leaderCounts()
    func rank(_ voter: Int) -> (Int, Int, Int) {
      (shards[index].poorLeaders.contains(voter) ? 1 : 0, leading[voter], voter)
    }
    return shards[index].voters
      .filter { $0 != shards[index].leader && brokers[$0].canLead && targets[index].contains($0) }
      .min { rank($0) < rank($1) }
  }

  private func leaderCounts() -> [Int] {
    var leading = Array(repeating: 0, count: brokers.count)
    for case let leader? in shards.map(\.leader) { leading[leader] += 1 }
    return leading
  }

  func hasLiveMajority(_ voters: [Int]) -> Bool {
    voters.count(where: isLive) * 2 > voters.count
  }

  private func hasHealthyMajority(_ voters: [Int], of shard: Int) -> Bool {
    voters.count { isHealthy($0, for: shard) } * 2 > voters.count
  }

  /// Balances the leaderships among shards that have no other step. A broker may hand over through others: a
  /// breadth-first search finds the shortest path from the broker with the most leaderships to one with at least two
  /// fewer. The path is applied from its end, so no broker on it ever leads more shards than the first one did.
  func leadershipMoves(excluding isBusy: (Int) -> Bool) -> [(shard: Int, leader: Int)] {
    let resting = shards.indices.filter { !isBusy($0) && isSettled($0) && hasLiveMajority(shards[$0].voters) }
    var leaders = shards.map(\.leader)
    var leading = leaderCounts()
    var moves: [(shard: Int, leader: Int)] = []
    while moves.count < policy.maximumMoves, let path = leadershipPath(resting, leaders, leading) {
      for (shard, leader) in path.reversed() {
        if let before = leaders[shard] { leading[before] -= 1 }
        leading[leader] += 1
        leaders[shard] = leader
        moves.removeAll { $0.shard == shard }
        moves.append((shard, leader))
      }
    }
    // Leave out shards whose leadership returned to the same broker.
    return Array(moves.filter { shards[$0.shard].leader != $0.leader }.prefix(policy.maximumMoves))
  }

  private func leadershipPath(_ resting: [Int], _ leaders: [Int?], _ leading: [Int]) -> [(shard: Int, leader: Int)]? {
    let fullest = brokers.indices.filter { brokers[$0].canLead }.sorted { (-leading[$0], $0) < (-leading[$1], $1) }
    for start in fullest {
      var cameBy: [Int: (shard: Int, from: Int)] = [:]
      var queue = [start]
      var head = 0
      while head < queue.count {
        let current = queue[head]
        head += 1
        if leading[start] - leading[current] >= 2 {
          var path: [(shard: Int, leader: Int)] = []
          var at = current
          while at != start, let step = cameBy[at] {
            path.insert((step.shard, at), at: 0)
            at = step.from
          }
          return path
        }
        for shard in resting where leaders[shard] == current {
          for voter in shards[shard].voters where brokers[voter].canLead && voter != start && cameBy[voter] == nil {
            if shards[shard].poorLeaders.contains(voter) { continue }
            cameBy[voter] = (shard, current)
            queue.append(voter)
          }
        }
      }
    }
    return nil
  }
}
