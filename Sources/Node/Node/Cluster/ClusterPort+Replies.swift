internal import Core
internal import Links
internal import Replica
internal import ShardAPI
internal import Wire

/// Sends the replies of this node's shards to the event loops of other nodes.
///
/// The pushes that a shard makes in one step are adjacent, with at most one for each event loop. They are merged into
/// one message per link, at the same place in the sequence, so each event loop gets its replies in their original
/// order.
///
/// If a link has no room for a push, the end of the feed is sent instead. The event loop then ignores later pushes
/// until it has reopened the feed, and reads what it has missed.
extension ClusterPort {
  /// The pushes of one step for one link.
  private struct LinkPushes {
    let connection: ConnectionID
    var pushes: [(loop: EdgeReactorID, push: FeedPush)] = []
  }

  func answer(_ replies: [AddressedReply]) {
    var rest = replies[...]
    while let step = rest.removeFirstStep(), let first = step.first {
      switch first.reply {
      case .push: for link in divideByLink(step) { send(link, isUnstored: false) }
      case .unstored: for link in divideByLink(step) { send(link, isUnstored: true) }
      default: send(first.reply, to: first.edge)
      }
    }
  }

  private func send(_ reply: ShardReply, to edge: EdgeReactorID) {
    guard let address = remoteEdges.address(of: edge) else { return }
    if case .interest = reply { remoteEdges.openFeed(reply.shard, of: edge) }
    links.answer(.reply(edge: address.edge, reply), on: address.connection)
  }

  private func divideByLink(_ step: ArraySlice<AddressedReply>) -> [LinkPushes] {
    var divided: [LinkPushes] = []
    var indices: [ConnectionID: Int] = [:]
    for addressed in step {
      guard let address = remoteEdges.address(of: addressed.edge), let push = addressed.reply.push else { continue }
      guard !address.endedFeeds.contains(push.shard) else {
        if case .unstored = addressed.reply { countDropped(unstored: push.pieces) }
        continue
      }
      let index = indices[address.connection] ?? divided.count
      if index == divided.count {
        indices[address.connection] = index
        divided.append(LinkPushes(connection: address.connection))
      }
      divided[index].pushes.append((address.edge, push))
    }
    return divided
  }

  private func send(_ link: LinkPushes, isUnstored: Bool) {
    if link.pushes.count > 1 {
      let parts = SharedPush(link.pushes, isUnstored: isUnstored).parts()
      if parts.allSatisfy({ links.push(.sharedPush($0), on: link.connection) }) { return }
      for (loop, push) in link.pushes { drop(push, for: loop, on: link.connection, isUnstored: isUnstored) }
      return
    }
    for (loop, push) in link.pushes {
      let parts = isUnstored ? [ShardReply.unstored(push)] : push.parts().map(ShardReply.push)
      if parts.allSatisfy({ links.push(.reply(edge: loop, $0), on: link.connection) }) { continue }
      drop(push, for: loop, on: link.connection, isUnstored: isUnstored)
    }
  }

  private func drop(_ push: FeedPush, for loop: EdgeReactorID, on connection: ConnectionID, isUnstored: Bool) {
    if isUnstored { return countDropped(unstored: push.pieces) }
    remoteEdges.endFeed(push.shard, of: loop, on: connection)
    links.answer(.reply(edge: loop, .feedEnded(push.shard, .overloaded)), on: connection)
  }
}

extension ArraySlice<AddressedReply> {
  /// Removes what may share a message: the pushes of one step of one shard, or a single other reply.
  mutating func removeFirstStep() -> Self? {
    guard let first else { return nil }
    let step =
      first.reply.push == nil
      ? prefix(1) : prefix { $0.pushNumber == first.pushNumber && $0.reply.push?.shard == first.reply.shard }
    removeFirst(step.count)
    return step
  }
}

extension ShardReply {
  fileprivate var push: FeedPush? {
    switch self {
    case .push(let push), .unstored(let push): push
    default: nil
    }
  }
}
