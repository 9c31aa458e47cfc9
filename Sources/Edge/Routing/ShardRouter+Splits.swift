public import Core
internal import ShardAPI

/// Adopts shard splits, one at a time. See `Epoch`.
///
/// Before adopting a split, the router waits for the parent shard's last replies. Otherwise pushes would be lost, and
/// the outcome of publishes would be unknown.
extension ShardRouter {
  public mutating func learn(_ newer: ShardMap, at now: Instant, into output: inout RouterOutput) {
    guard newer.version > newestMap.version, newer.splits.starts(with: newestMap.splits) else { return }
    newestMap = newer
    for index in routes.indices where routes[index].outdatedSince == nil && isOutdated(index) {
      routes[index].outdatedSince = now
      for broker in brokers where routes[index].awaits(broker) { askForEnd(index, from: broker, into: &output) }
    }
  }

  /// Whether `dueSplit` may have something to do.
  public var isFollowingSplit: Bool { newestMap.count > routes.count }

  /// The parent of the next split, if the edge can adopt that now.
  public func dueSplit(at now: Instant) -> ShardID? {
    guard newestMap.count > map.count else { return nil }
    let route = routes[newestMap.splits[map.count - 1].parent.index]
    let isOverdue = route.outdatedSince.map { now - $0 >= Epoch.answerTimeout } ?? false
    return isOverdue || !brokers.contains(where: route.awaits) ? route.shard : nil
  }

  /// Requeues the requests to the parent, and ends its feed and attachment. The edge must handle the resulting replies
  /// before it calls `adoptSplit`.
  public mutating func leave(_ parent: ShardID, into output: inout RouterOutput) {
    for broker in brokers { routes[parent.index].requeueAll(from: broker) }
    routes[parent.index].feedBroker = nil
    detach(parent.index, into: &output)
  }

  /// Divides the parent's waiting requests between the two halves, and returns the map that includes the child. The
  /// edge must then open both feeds.
  public mutating func adoptSplit(at now: Instant, into output: inout RouterOutput) -> ShardMap {
    assert(routes.count == map.count && isFollowingSplit, "splits are adopted one at a time, after they are known")
    let child = map.count
    let split = newestMap.splits[child - 1]
    let parent = split.parent.index
    do throws(TopicError) { map = try map.adding(split).completed() } catch {
      preconditionFailure("the beginning of a map is valid: \(error)")
    }
    let old = routes[parent]
    routes.append(ShardRoute(shard: ShardID(child), in: map))
    routes[child].leader = old.leader
    routes[child].isNewborn = true
    routes[child].lastPageAt = old.lastPageAt
    if old.attachment != nil {
      routes[child].attachment = RouteAttachment(Attachment.Stamp(edge: identity), address: address)
    }
    // The child may have no leader yet. Trying one broker after the other would leave attempts whose outcome is
    // uncertain, so its requests wait until `newLeader` arrives.
    if newestMap.version < map.version { routes[child].nextAttemptAt = now + Epoch.answerTimeout }
    routes[parent].nextAttemptAt = now
    routes[parent].feed = .ended
    routes[parent].changes.removeAll()
    for index in [parent, child] {
      routes[index].takeMessages(of: old, in: map)
      routes[index].outdatedSince = isOutdated(index) ? now : nil
      schedule(index)
    }
    divideRequests(of: split.parent, into: &output)
    for (reply, broker) in exchange(&earlyReplies, with: []) { receive(reply, from: broker, at: now, into: &output) }
    return map
  }

  mutating func handle(
    _ end: Epoch.End, _ index: Int, from broker: NodeID, at now: Instant, into output: inout RouterOutput
  ) {
    guard end.next > routes[index].epoch else { return }
    routes[index].takeBack(from: broker)
    if routes[index].attachment?.broker == broker { detach(index, into: &output) }
    learn(end.map, at: now, into: &output)
  }

  /// Whether the shard has a split that the edge has not adopted.
  func isOutdated(_ index: Int) -> Bool { newestMap.epoch(of: ShardID(index)) >= map.count }

  private mutating func divideRequests(of parent: ShardID, into output: inout RouterOutput) {
    for routed in exchange(&routes[parent.index].requests, with: RequestQueue()).all {
      switch routed.request.home {
      case .topic(let topic): routes[map.shard(of: topic).index].requests.append(routed)
      case .name(let name): routes[map.shard(storing: name).index].requests.append(routed)
      case .sameShard: routes[parent.index].requests.append(routed)
      case nil: output.replies.append(routed.request.refused(.split, by: parent))
      }
    }
  }

  private func askForEnd(_ index: Int, from broker: NodeID, into output: inout RouterOutput) {
    var request = ShardRequest(edge: address, ticket: .none, .awaitsEndOfEpoch)
    request.epoch = routes[index].epoch
    output.sends.append(RoutedSend(to: broker, shard: ShardID(index), request: request))
  }
}

extension ShardRoute {
  /// The broker has ended the epoch, and will not execute what it has not answered. So unlike after a lost link, these
  /// publishes have certainly not been stored.
  fileprivate mutating func takeBack(from broker: NodeID) {
    for index in publishes.indices where publishes[index].sentTo == broker { publishes[index].takeBack() }
    requeueAll(from: broker)
    if feedBroker == broker { feedBroker = nil }
  }

  fileprivate mutating func takeMessages(of parent: ShardRoute, in map: ShardMap) {
    let half = ShardHalf(shard, in: map)
    epoch = Epoch(of: shard, in: map)
    publishes = parent.publishes.entries(of: half)
    unstored = parent.unstored.messages(of: half)
  }
}
