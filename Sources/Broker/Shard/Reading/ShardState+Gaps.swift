public import Core
internal import FeatureKit
public import ShardAPI

/// A page that was read from the log, and the question that it answers.
public struct ScannedPage {
  let filters: [Filter]
  let cursor: Offset
  /// See `ReadRequest.known`.
  let known: Offset
  /// All messages that match and can be read, after `cursor` and up to `upTo`.
  let pieces: [Bytes]
  let upTo: Offset
  /// Whether the reader gets every deletion after its cursor as an event.
  public var namesAllDeletions = false

  public init(filters: [Filter], after cursor: Offset, known: Offset, pieces: [Bytes], upTo: Offset) {
    self.filters = filters
    self.cursor = cursor
    self.known = known
    self.pieces = pieces
    self.upTo = upTo
  }
}

/// Gaps are reported early: a page begins with a gap if its reader may have lost any message ahead of its cursor, even
/// far beyond that page. So the reader is told before its cursor passes a lost message, and no later page, connection
/// or node has to remember the loss.
///
/// The reader then sends the end of the log as `known`, and is not told of the same losses again. A reader that forgets
/// `known` only gets the gap twice.
extension ShardState {
  /// No message after this offset has expired, or was deleted with its topic, and no `GapMark` follows it.
  public var newestLoss: Offset {
    max(expiry.expiredUpTo, forgottenUpTo, visibility.deletedTopics.newest, gapMarks.newest)
  }

  /// The gap with which the page must begin. `trimmed` is set by a replica that lacks the beginning of the page,
  /// because it has freed a full disk without an entry in the log.
  public func gap(before page: ScannedPage, trimmedUpTo trimmed: Offset = .zero) -> ReadGap? {
    guard page.cursor < max(newestLoss, trimmed) else { return nil }
    var search = LossSearch(page, in: self)
    let (deleted, marked) = (search.lastDeleted(), search.lastMarked())
    var reason: ReadGap.Reason = search.hasRestore ? .restored : .deleted
    var named: [Filter] = []
    var lastLost = page.cursor
    var hasOnlyDeletions = true
    for (index, filter) in page.filters.enumerated() {
      let lastExpired = max(trimmed, search.lastExpired(matching: filter))
      let last = max(lastExpired, deleted[index], marked[index])
      guard last > page.cursor else { continue }
      named.append(filter)
      lastLost = max(lastLost, last)
      if max(lastExpired, marked[index]) > page.cursor { hasOnlyDeletions = false }
      // A mark must not hide an expiry, because readers of durable streams look only for that reason.
      if lastExpired > page.cursor, deleted[index] <= page.cursor { reason = .expired }
    }
    guard !named.isEmpty else { return nil }
    // Clients move their cursors to the end of a gap. Lost messages lie between kept ones, so it ends before those.
    let end = min(lastLost, page.pieces.offsetBeforeFirstRecord ?? page.upTo)
    let isCountable =
      reason == .expired && end == lastLost && trimmed == .zero && expiry.hasOnlyOneStart
      && marked.allSatisfy { $0 == .zero }
    var gap = ReadGap(
      reason: reason, from: page.cursor, to: end, skipped: isCountable ? search.count(upTo: end) : nil,
      filters: named.count == page.filters.count ? [] : named)
    gap.isExplained = page.namesAllDeletions && hasOnlyDeletions
    return gap
  }
}

/// Finds out which filters of a page have lost messages after its cursor, since `known`. When in doubt, they have.
private struct LossSearch {
  /// Clients choose the filters and create the topics. After this much work, the remaining filters count as hit by
  /// every loss of their shard, so that the turn stays short.
  private static let mostSteps = 1 << 18
  private static let signaturesPerStep = 16

  private let page: ScannedPage
  private let state: ShardState
  private let known: Offset
  private let losses: [Expiry.Loss]
  private var steps = 0
  /// For each topic of the page, the message before its first one there.
  private var previous = ByteKeyTable<Offset>()

  init(_ page: ScannedPage, in state: ShardState) {
    self.page = page
    self.state = state
    // A `known` beyond the end of this log is ignored. The log may have lost its end, and other losses may get those
    // offsets.
    let known = page.known <= state.applied || page.known == Offset(.max) ? page.known : .zero
    self.known = known
    losses = state.expiry.losses.filter { $0.last > page.cursor && $0.cause > known }
    guard !losses.isEmpty else { return }
    for piece in page.pieces {
      piece.withUnsafeBytes { bytes in
        for record in RecordSequence(trusting: bytes) where !record.isSilent {
          // A message that has expired since it was read says nothing about those after it.
          previous.insert(record.topic, default: state.isHidden(record) ? Offset(.max) : record.previous)
        }
      }
    }
  }

  /// For each filter, the last message of the deleted topics that it matches.
  func lastDeleted() -> [Offset] {
    let deleted = state.visibility.deletedTopics
    guard deleted.newestCause > known, deleted.newest > page.cursor else { return page.filters.map { _ in .zero } }
    var stepsLeft = Self.mostSteps
    return page.filters.map { deleted.lastMessage(matching: $0, after: page.cursor, known: known, steps: &stepsLeft) }
  }

  var hasRestore: Bool { state.gapMarks.restore > max(page.cursor, known) }

  func lastMarked() -> [Offset] { state.gapMarks.newest(for: page.filters, after: max(page.cursor, known)) }

  /// The newest expired message of the filter's rules, if one of its own may be among them.
  mutating func lastExpired(matching filter: Filter) -> Offset {
    steps += losses.count
    guard steps < Self.mostSteps else { return losses.reduce(.zero) { max($0, $1.last) } }
    let last = losses.reduce(Offset.zero) { $1.last > $0 && $1.topics.overlaps(filter) ? $1.last : $0 }
    guard last > .zero else { return .zero }
    let hasLost = filter.hasWildcard ? hasLost(wildcard: filter) : hasLost(topic: filter)
    return hasLost ? last : .zero
  }

  private func hasLost(topic: Filter) -> Bool {
    let answer = topic.bytes.withUnsafeBytes { name in state.topics.head(name).flatMap { hasLost(name, $0) } }
    return answer ?? (state.forgottenTopics.lastMessage(matching: topic) > page.cursor)
  }

  private mutating func hasLost(wildcard filter: Filter) -> Bool {
    guard state.forgottenTopics.lastMessage(matching: filter) <= page.cursor else { return true }
    guard let candidates = state.topics.candidates(for: [filter]) else {
      steps += state.topics.count / Self.signaturesPerStep
      return hasLost(wildcard: filter, among: 0..<state.topics.count)
    }
    steps += candidates.count
    return hasLost(wildcard: filter, among: candidates)
  }

  private mutating func hasLost(wildcard filter: Filter, among indices: some Sequence<Int>) -> Bool {
    let topics = state.topics
    let pattern = filter.bytes.withUnsafeBytes(TopicSignature.Pattern.init)
    for index in indices where pattern.mayMatch(topics.signatures[index]) {
      steps += 1
      guard steps < Self.mostSteps else { return true }
      let head = topics.head(at: index)
      guard head.newest > page.cursor else { continue }
      if topics.withTopic(at: index, { filter.matches($0) && hasLost($0, head) == true }) { return true }
    }
    return false
  }

  /// Nil if the topic has begun after the losses. Then only an earlier topic with its name can have lost anything.
  private func hasLost(_ topic: UnsafeRawBufferPointer, _ head: TopicHeads.Head) -> Bool? {
    // The newest message that the reader can lack.
    let candidate = previous[topic] ?? head.newest
    guard candidate > .zero else { return nil }
    guard candidate > page.cursor else { return false }
    return losses.contains { $0.last > head.floor && $0.topics.contains(topic) } ? true : nil
  }

  /// The number of lost messages up to `end`, if it is known.
  func count(upTo end: Offset) -> UInt64? {
    if page.filters.count == 1, page.filters[0].bytes.withUnsafeBytes({ previous[$0] }) == page.cursor.next { return 1 }
    return state.messages(matching: page.filters, after: page.cursor, upTo: end)
  }
}
