public import Core
internal import ShardAPI

/// What a reader that keeps a copy of its topics is told about deletions. See `HiddenChanges`.
extension ShardState {
  /// How many entries of `DeletedTopics` one page compares with its filters, so that the turn stays short.
  private static var mostComparedDeletions: Int { 1 << 18 }

  /// Call this in every tick, so that an idle shard forgets the names too.
  public mutating func forgetOldNames(at time: WallTime) { hiddenChanges.forgetOldNames(at: time) }

  /// Inserts the deletions after `start` and up to `end` among the messages of a page, in the order of the log. See
  /// `ReadReply.Page.hidesChange` for the second result.
  public func addDeletions(to pieces: [Bytes], matching filters: FilterSet, after start: Offset, upTo end: Offset)
    -> (pieces: [Bytes], hidesChange: Bool)
  {
    var filters = filters
    var deletions = hiddenChanges.deletions(after: start, upTo: end).filter { deletion in
      deletion.withView { !visibility.isOfOtherShard($0) && filters.matches($0.topic) }
    }
    let hidesChange = hiddenChanges.hasUnnamed(matching: filters.filters, after: start)
    if hidesChange {
      var offsets = Set(deletions.map { deletion in deletion.withView { $0.offset } })
      var steps = Self.mostComparedDeletions
      for topic in filters.filters where !topic.hasWildcard && hiddenChanges.hasUnnamed(matching: [topic], after: start)
      {
        for offset in visibility.deletedTopics.deletions(of: topic, after: start, upTo: end, steps: &steps)
        where offsets.insert(offset).inserted {
          deletions.append(deletion(of: topic, at: offset))
        }
      }
      deletions.sort { one, other in one.withView { $0.offset } < other.withView { $0.offset } }
    }
    return (deletions.isEmpty ? pieces : [Self.merge(deletions, into: pieces)], hidesChange)
  }

  /// A filter without wildcards brings the name that the shard has forgotten. So a chat that was offline for an hour
  /// still learns that its topic was deleted. The time of the deletion is not known, so the record has the newest one.
  private func deletion(of topic: Filter, at offset: Offset) -> Bytes {
    var properties = ByteBuffer()
    TopicChange(.delete).encode(into: &properties)
    let (name, change) = (topic.bytes, properties.freeze())
    var draft = RecordDraft()
    draft.flags = .noMessage
    var record = ByteBuffer()
    draft.encode(topic: name.bytes, properties: change.bytes, payload: RawSpan(), into: &record)
    let stamp = RecordStamp(offset: offset, previous: .zero, time: time, term: 0)
    record.withUnsafeMutableBytes { stamp.stamp($0.baseAddress.unsafelyUnwrapped) }
    return record.freeze()
  }

  private static func merge(_ deletions: [Bytes], into pieces: [Bytes]) -> Bytes {
    var merged = ByteBuffer()
    var rest = deletions[...]
    for piece in pieces {
      piece.withUnsafeBytes { memory in
        for record in RecordSequence(trusting: memory) {
          while let next = rest.first, next.withView({ $0.offset < record.offset }) {
            merged.append(rest.removeFirst())
          }
          merged.append(record.encoded)
        }
      }
    }
    for deletion in rest { merged.append(deletion) }
    return merged.freeze()
  }
}
