internal import Core
internal import Reading
internal import ShardAPI

/// The offsets of audiences.
extension Fanout {
  /// Whether every shard pushes all messages that match the audience's filters.
  func isLive(_ audience: Audience) -> Bool {
    if audience.shards.allSatisfy({ feeds[$0.index].areAllFiltersLive }) { return true }
    return audience.filters.allSatisfy { filter in
      shardMap.shards(of: filter).allSatisfy { feeds[$0.index].liveFrom(filter) != nil }
    }
  }

  /// The offsets of a member that has received everything in the stream.
  func cursor(of audience: Audience) -> [Offset] {
    audience.shards.map { feeds[$0.index].upTo }
  }

  /// Changes whenever the cursor does, because offsets only grow.
  func progress(of audience: Audience) -> UInt64 { audience.shards.reduce(0) { $0 &+ feeds[$1.index].upTo.value } }

  /// Records that the members know the current cursor: from the ID of a message or heartbeat, or because they start
  /// here.
  func recordAnnouncedCursor(of audience: Audience, now: Instant) {
    audience.announcedProgress = progress(of: audience)
    audience.announcedAt = now
  }
}
