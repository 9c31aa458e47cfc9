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
extension EdgeLinks {
  /// The pushes of one step for one link.
  private struct LinkPushes {
    let entry: Entry
    var pushes: [(loop: EdgeLoopID, push: FeedPush)] = []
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

  private func send(_ reply: ShardReply, to edge: EdgeLoopID) {
    guard let entry = byNumber[edge.linkNumber] else { return }
    let loop = EdgeLoopID(UInt32(edge.remoteLoop))
    entry.endedFeeds.notePassing(reply, of: EndedFeeds.Feed(shard: reply.shard, edge: loop))
    links.answer(.reply(edge: loop, reply), on: entry.connection)
  }

  private func divideByLink(_ step: ArraySlice<AddressedReply>) -> [LinkPushes] {
    var divided: [LinkPushes] = []
    // The index in `divided` of each link, and that of the last push. Most pushes have the link of their predecessor.
    var indices: [UInt16: Int] = [:]
    var index = 0
    for addressed in step {
      let number = addressed.edge.linkNumber
      if divided.isEmpty || divided[index].entry.link.number != number {
        guard let entry = byNumber[number] else { continue }
        if !divided.isEmpty { indices[divided[index].entry.link.number] = index }
        index = indices[number] ?? divided.count
        if index == divided.count { divided.append(LinkPushes(entry: entry)) }
      }
      guard let push = addressed.reply.push else { continue }
      let loop = EdgeLoopID(UInt32(addressed.edge.remoteLoop))
      if !divided[index].entry.endedFeeds.contains(EndedFeeds.Feed(shard: push.shard, edge: loop)) {
        divided[index].pushes.append((loop, push))
      } else if case .unstored = addressed.reply {
        nodeLoop.unstoredDropped += push.recordCount
      }
    }
    return divided
  }

  private func send(_ link: LinkPushes, isUnstored: Bool) {
    if link.pushes.count > 1 {
      let parts = SharedPush(link.pushes, isUnstored: isUnstored).parts()
      if parts.allSatisfy({ links.push(.sharedPush($0), on: link.entry.connection) }) { return }
      for (loop, push) in link.pushes { drop(push, for: loop, on: link.entry, isUnstored: isUnstored) }
      return
    }
    for (loop, push) in link.pushes {
      let parts = isUnstored ? [ShardReply.unstored(push)] : push.parts().map(ShardReply.push)
      if parts.allSatisfy({ links.push(.reply(edge: loop, $0), on: link.entry.connection) }) { continue }
      drop(push, for: loop, on: link.entry, isUnstored: isUnstored)
    }
  }

  private func drop(_ push: FeedPush, for loop: EdgeLoopID, on entry: Entry, isUnstored: Bool) {
    if isUnstored { return nodeLoop.unstoredDropped += push.recordCount }
    guard let notice = entry.endedFeeds.end(EndedFeeds.Feed(shard: push.shard, edge: loop)) else { return }
    links.answer(.reply(edge: loop, notice), on: entry.connection)
  }
}

extension [AddressedReply] {
  /// Calls `body` once for each event loop whose links get some of these replies. They keep their order.
  func forEachLoopOfLinks(among loops: Int, _ body: (Int, Self) -> Void) {
    guard let first = first?.edge.loopOfLink else { return }
    if allSatisfy({ $0.edge.loopOfLink == first }) { return body(first, self) }
    var counts = [Int](repeating: 0, count: loops)
    for reply in self { counts[reply.edge.loopOfLink] += 1 }
    var parts = counts.map { count in
      var part = Self()
      part.reserveCapacity(count)
      return part
    }
    for reply in self { parts[reply.edge.loopOfLink].append(reply) }
    for (loop, part) in parts.enumerated() where !part.isEmpty { body(loop, part) }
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
