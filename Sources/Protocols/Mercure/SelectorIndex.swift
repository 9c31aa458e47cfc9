internal import Core

/// Matches a topic like `SelectorList`, but uses the patterns' literal prefixes to try at most 64 of them. The bound
/// matters because subscribers choose their selectors, which run on every update that their filters find.
struct SelectorIndex {
  private struct Entry {
    let pattern: TopicPattern
    /// The nearest earlier entry whose `start` is a prefix of this entry's.
    let parent: Int?
    let depth: Int
  }

  /// Sorted by the start of their patterns.
  private var entries: [Entry] = []

  init(_ list: SelectorList) throws(TopicError) {
    for pattern in list.all.flatMap(\.patterns).sorted(by: { $0.start.lexicographicallyPrecedes($1.start) }) {
      var parent = entries.indices.last
      while let index = parent, !pattern.start.starts(with: entries[index].pattern.start) {
        parent = entries[index].parent
      }
      let depth = parent.map { entries[$0].depth + 1 } ?? 1
      guard depth <= MercureLimits.patternsPerTopic else {
        throw TopicError(
          "more than \(MercureLimits.patternsPerTopic) selectors have the same prefix before their first variable, so matching would be slow; use fewer and wider ones"
        )
      }
      entries.append(Entry(pattern: pattern, parent: parent, depth: depth))
    }
  }

  /// Any `start` that is a prefix of the topic is also a prefix of the last `start` that sorts at or before the topic.
  /// So it is enough to try that entry and its parents.
  func matches(_ topic: RawSpan) -> Bool {
    var next = lastEntry(notAfter: topic)
    while let index = next {
      if entries[index].pattern.matches(topic) { return true }
      next = entries[index].parent
    }
    return false
  }

  private func lastEntry(notAfter topic: RawSpan) -> Int? {
    let after = topic.withUnsafeBytes { topic in
      entries.lowerBound { !topic.lexicographicallyPrecedes($0.pattern.start) }
    }
    return after > 0 ? after - 1 : nil
  }
}
