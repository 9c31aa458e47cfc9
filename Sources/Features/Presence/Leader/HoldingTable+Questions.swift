internal import Core

extension HoldingTable {
  /// Continues answering a question until `steps` is used up. Returns nil if the answer is not complete yet.
  typealias Answering = (_ steps: inout Int) -> PresenceAnswer?

  func begin(_ question: TableQuestion, inTerm term: UInt64) -> Answering {
    switch question {
    case .members(let request):
      var search = MemberSearch(request, in: members, isPartial: !settled.contains(.members))
      return { search.advance(by: &$0).map(PresenceAnswer.members) }
    case .count(let questions):
      var position = 0
      var counts: [Int] = []
      return { [self] steps in
        while steps > 0, let count = questions.read(at: &position, { count($0, withPatterns: $1, steps: &steps) }) {
          counts.append(count)
        }
        return position < questions.packed.count ? nil : .counts(counts)
      }
    case .totals:
      return { [self] _ in .counts([Holding.Kind.channel, .shardChannel, .pattern].map { sections[$0.section].count }) }
    case .page(let listing): return { [self] in page(of: listing, inTerm: term, steps: &$0) }
    case .summarize(let topics):
      return { [self] _ in
        let rows = topics.map { self[.roster, $0.bytes]?.counted ?? Holding(kind: .roster, topic: $0) }
        return .page(rows.map(summary).filter { $0.subscribers + $0.members > 0 }, next: nil)
      }
    }
  }

  func count(_ topic: UnsafeRawBufferPointer, withPatterns: Bool, steps: inout Int) -> Int {
    let kind: Holding.Kind = ChannelName.isSharded(topic.bytes) ? .shardChannel : .channel
    var count = sections[kind.section][topic]?.count ?? 0
    guard withPatterns, !patterns.isEmpty else { return count }
    var used = 0
    _ = ChannelName.withName(of: topic.bytes) { name in
      for index in 0..<patterns.count where patterns[at: index].glob.matches(name, steps: &used) {
        count += patterns[at: index].row.count
      }
    }
    steps -= used
    return count
  }

  private func summary(of row: Holding) -> HoldingSummary {
    HoldingSummary(row: row, members: members[row.topic]?.rows.count ?? 0)
  }

  private func page(of listing: Listing, inTerm term: UInt64, steps: inout Int) -> PresenceAnswer {
    let section = listing.kind.section
    var next = listing
    next.term = term
    next.remaining = min(sections[section].count, listing.term == term ? listing.remaining : .max)
    var found: [HoldingSummary] = []
    var bytes = 0
    while next.remaining > 0, steps > 0, found.count < PresenceLimits.messageEntries,
      bytes < PresenceLimits.messageBytes
    {
      next.remaining -= 1
      let row = sections[section][at: next.remaining].counted
      var used = PresenceLimits.stepsPerRow / 2
      if row.count > 0, listing.selects(row, steps: &used) {
        found.append(summary(of: row))
        bytes += row.byteCount
      }
      steps -= used
    }
    return .page(found, next: next.remaining > 0 ? next : nil)
  }
}

extension Listing {
  fileprivate func selects(_ row: Holding, steps: inout Int) -> Bool {
    row.topic.bytes.withUnsafeBytes { topic in
      guard kind != .roster else { return row.key.isEmpty && prefix.withUnsafeBytes { topic.starts(with: $0) } }
      guard let glob else { return true }
      steps += topic.count
      return ChannelName.withName(of: topic.bytes, sharded: kind == .shardChannel) { glob.matches($0, steps: &steps) }
        == true
    }
  }
}
