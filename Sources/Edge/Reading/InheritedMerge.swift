internal import Core
internal import ShardAPI

/// Merges the messages that shards had before their last split into the order of their offsets.
///
/// ```
///   shard 0   0.6       0.8       │ 0.11  0.12      Clients build cursors from positions. One that got 0.8 or 0.11
///   shard 1        0.7       0.9  │ 1.11  1.12      first, and then lost its connection, would never get 0.7.
/// ```
struct InheritedMerge {
  /// The part of a page that some cursors have not passed.
  fileprivate struct Source {
    let aligned: AlignedCursors
    let filters: [Filter]
    let upTo: Offset
    var records: RecordQueue

    /// The offset of the record that is next.
    var next: Offset? { (records.first?.offset).flatMap { $0 <= upTo ? $0 : nil } }
  }

  fileprivate private(set) var sources: [Source]
  /// The source of the record that `next` has returned.
  private var current = 0

  fileprivate init(_ sources: [Source], _ cursors: inout Cursors) {
    self.sources = sources
    for index in sources.indices { moveToNext(index, &cursors) }
  }

  /// Returns nil when one page has ended, because the next page of its shard may precede the rest of the others. The
  /// memory of the record belongs to the merge.
  mutating func next() -> (record: RecordView, aligned: AlignedCursors, filters: [Filter])? {
    var lowest = Offset(.max)
    for index in sources.indices {
      guard let offset = sources[index].next else { return nil }
      if offset < lowest { (current, lowest) = (index, offset) }
    }
    return sources[current].records.first.map { ($0, sources[current].aligned, sources[current].filters) }
  }

  /// The client has accepted the record that `next` has returned.
  mutating func pass(_ cursors: inout Cursors) {
    sources[current].records.removeFirst()
    moveToNext(current, &cursors)
  }

  /// The client's cursor is that of the half that is further back. If one half stayed at 0.6 until its message 0.90,
  /// a client that resumed would get 0.7 to 0.89 of the other half again. So each moves to just before its next message.
  private func moveToNext(_ index: Int, _ cursors: inout Cursors) {
    cursors.advance(sources[index].aligned, to: sources[index].next.map { Offset($0.value - 1) } ?? sources[index].upTo)
  }
}

/// The pages that wait for an `InheritedMerge`, each for the least advanced cursors of its shard.
struct InheritedPages {
  /// For lookups only.
  private var pages: [ShardID: ReadReply.Page] = [:]

  var byteCount: Int { pages.values.reduce(0) { $0 + $1.byteCount } }

  mutating func store(_ page: ReadReply.Page, of shard: ShardID) {
    assert(pages[shard] == nil, "a shard is read again only when its page has ended")
    pages[shard] = page
  }

  /// The feeds push nothing from before a split, so it is always a page or the shard.
  func source(for aligned: AlignedCursors, _ cursors: Cursors) -> MessageSource {
    let hasPage = cursors[aligned.first].heldPage != nil || pages[aligned.shard] != nil
    return hasPage ? .page(aligned.first) : .shard(.after(cursors.offset(of: aligned)), .inherited)
  }

  func merge(_ shards: [AlignedCursors], _ cursors: inout Cursors) -> InheritedMerge {
    let sources = shards.map { aligned in
      guard let page = cursors[aligned.first].heldPage ?? pages[aligned.shard] else {
        preconditionFailure("a merge needs a page of each shard")
      }
      return InheritedMerge.Source(
        aligned: aligned, filters: cursors.filters(of: aligned), upTo: aligned.limit(page.upTo),
        records: RecordQueue(page.pieces))
    }
    return InheritedMerge(sources, &cursors)
  }

  mutating func keepRest(of merge: InheritedMerge, _ cursors: inout Cursors) {
    for source in merge.sources {
      let slot = source.aligned.first
      let shard = source.aligned.shard
      if var page = cursors[slot].heldPage {
        page.pieces = source.records.rest
        cursors[slot].heldPage = cursors[slot].offset < page.upTo ? page : nil
      } else if source.next == nil {
        pages[shard] = nil
      } else {
        pages[shard]?.pieces = source.records.rest
      }
    }
  }
}
