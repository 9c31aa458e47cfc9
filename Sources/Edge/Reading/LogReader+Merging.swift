internal import Core
internal import ShardAPI

/// Reads several shards together, so that a client receives their messages in the order in which they were published.
///
/// Every shard is either at its end, or has messages at hand: a page that was read from it, or recent pushes. The next
/// message is the earliest of them. When a page ends before its shard does, the reader waits for the next page.
extension LogReader {
  func advanceMerged(_ client: any ReaderClient) -> Outcome {
    while true {
      var isWaiting = false
      var missing: [(shardIndex: Int, start: ReadStart)] = []
      var readable: [Int] = []
      var hasPages = false
      for index in cursors[0].shardCursors.indices {
        switch nextStep(aligned(index), client) {
        case .atEnd: break
        case .waiting: isWaiting = true
        case .deliverPushes: readable.append(index)
        case .deliverValues:
          deliverValues(0, index, client)
          return .waiting
        case .deliverPage:
          readable.append(index)
          hasPages = true
        case .read(let start): missing.append((index, start))
        case .readWithoutIndex: missing.append((index, .after(cursors[0].shardCursors[index].offset)))
        }
      }
      if !missing.isEmpty {
        // The pages of all shards together are as large as one page of a single shard.
        let limits = client.readingLimits
        let size = max(limits.pageBytes / (missing.count + readable.count), limits.smallestPageBytes)
        // Pages that will soon end are replaced as well, so that one round trip serves all shards.
        for index in readable where endsSoon(index, size) {
          missing.append((index, .after(cursors[0].shardCursors[index].offset)))
          cursors[0].shardCursors[index].heldPage = nil
        }
        for (index, start) in missing { request(aligned(index), start, maximumBytes: size, client) }
        return .waiting
      }
      guard let first = readable.first else { return isWaiting ? .waiting : .caughtUp }
      _ = client.announceStart()
      // Usually a single shard has new messages. Then there is nothing to merge.
      let isAlone = readable.count == 1 && !hasPages
      let isDelivered = isAlone ? deliverPushes(aligned(first), client) : deliverMerged(readable, client)
      guard isDelivered else { return limitReached ? .responseFull : .waiting }
      if isAlone { return isWaiting ? .waiting : .caughtUp }
    }
  }

  /// Merges what was pushed for the first cursor, as long as several shards have something. It reads nothing, so it
  /// delays no other cursor.
  func deliverPushesInOrder(_ client: any ReaderClient) {
    while true {
      let readable = cursors[0].shardCursors.indices.filter {
        if case .deliverPushes = nextStep(aligned($0), client) { true } else { false }
      }
      guard readable.count > 1, deliverMerged(readable, client) else { return }
    }
  }

  private func aligned(_ shardIndex: Int) -> AlignedCursors {
    AlignedCursors(shard: cursors[0].shardCursors[shardIndex].shard, cursorIndex: 0, shardIndex: shardIndex)
  }

  /// Delivers the messages that are at hand. Returns false if the client accepts no more.
  private func deliverMerged(_ readable: [Int], _ client: any ReaderClient) -> Bool {
    var merge = ShardMerge()
    let limits = client.readingLimits
    let size = max(limits.window / readable.count, limits.smallestPageBytes)
    for index in readable {
      let current = cursors[0].shardCursors[index]
      if let page = current.heldPage {
        merge.add(page.pieces, of: current.shard, isComplete: page.upTo >= page.committed)
      } else {
        cacheReads += 1
        let recent = client.feeds[current.shard].cache.records(after: current.offset, maximumBytes: size)
        if recent.pieces.isEmpty, recent.isComplete { move(aligned(index), to: client.feeds[current.shard].upTo) }
        merge.add(recent.pieces, of: current.shard, isComplete: recent.isComplete)
      }
    }
    let end = merge.forEach { shard, record in
      guard !client.isFull, let index = readable.first(where: { cursors[0].shardCursors[$0].shard == shard }) else {
        return false
      }
      let aligned = aligned(index)
      if isWanted(record, shard, cursors[0].shardCursors[index].filters, cursors[0].index, client),
        !deliver(record, aligned, client)
      {
        return false
      }
      move(aligned, to: record.offset)
      return true
    }
    for index in readable where cursors[0].shardCursors[index].heldPage != nil {
      let rest = merge.unvisited(of: cursors[0].shardCursors[index].shard)
      cursors[0].shardCursors[index].heldPage?.pieces = rest
    }
    return end != .stopped
  }

  /// Whether less than half of `size` is left of the shard's page, and the shard has more messages.
  private func endsSoon(_ index: Int, _ size: Int) -> Bool {
    let cursor = cursors[0].shardCursors[index]
    guard let page = cursor.heldPage, page.upTo < page.committed, cursor.offset >= cursors[0].startOffsets[index] else {
      return false
    }
    return page.pieces.reduce(0) { $0 + $1.count } < size / 2
  }
}
