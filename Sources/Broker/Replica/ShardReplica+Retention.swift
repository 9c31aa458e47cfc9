internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// What a leader does for the retention, see `Expiry`.
struct RetentionWork {
  /// A count of what other rules would delete, for an operator.
  final class Preview {
    let rules: RetentionRules
    var result: Result<UInt64, ShardError>?
    var askedAt: Instant
    /// Gets nil if the count is not done, so that the request does not time out.
    var answer: ((Result<UInt64, ShardError>?) -> Void)?

    init(_ rules: RetentionRules, at now: Instant) {
      self.rules = rules
      askedAt = now
    }
  }

  static let mostPreviews = 4
  /// The longest wait for an answer, and the time for which a count continues without a question.
  static let previewPause = (answer: TimeSpan.seconds(1), question: TimeSpan.seconds(5))

  /// Whether a command is not applied yet.
  var isProposing = false
  var isCounting = false
  /// A count that has failed is not repeated before this time.
  var countsAt = Instant.zero
  var previews: [Preview] = []
}

extension ShardReplica {
  private static var countedBytesPerPage: Int { 1 << 20 }

  func tickRetention(wall: WallTime, into output: inout ReplicaOutput) {
    if !retention.previews.isEmpty { tickPreviews() }
    guard appendRefusal == nil else { return }
    proposeRetention(wall: wall)
    appendCommands(wall: wall, into: &output)
    guard !retention.isCounting, !retention.isProposing, clock >= retention.countsAt,
      let census = Census(for: store.state.expiry)
    else { return }
    retention.isCounting = true
    count(census, while: { [store] in census.isAwaited(by: store.state.expiry) }) { [unowned self] result in
      retention.isCounting = false
      guard case .success(let census) = result else { return retention.countsAt = clock + .seconds(1) }
      propose(retention: .count(census))
    }
  }

  /// New rules come first, so nothing expires under rules that the leader knows to be outdated.
  func proposeRetention(wall: WallTime) {
    admission.gate.rules = store.rules
    guard !retention.isProposing else { return }
    let (wanted, current) = (store.rules, store.state.expiry.rules)
    if wanted.version >= max(1, current.version), !wanted.hasSameLimits(as: current) {
      // Until something must expire, a shard without rules needs no entry, so its positions have no holes.
      let isNeeded = current.version > 0 || wanted.areSpecific || store.state.expiry.isDue(at: wall, under: wanted)
      if isNeeded, !store.state.expiry.isChanging { propose(retention: .useRules(wanted)) }
    } else if store.state.expiry.isDue(at: wall, under: current) {
      propose(retention: .expire)
    } else if store.state.expiry.hasGuesses, maintenance.eraser.firstUndivided == nil {
      propose(retention: .recount)
    }
  }

  private func propose(retention command: ShardCommand) {
    retention.isProposing = true
    // They are the way out of a full disk.
    commandBatch.add(command) { [unowned self] _ in retention.isProposing = false }
  }

  /// Reads the log page by page, in the turns of the node's own work.
  private func count(
    _ census: Census, after position: Offset? = nil, while isWanted: @escaping () -> Bool,
    then: @escaping (Result<Census, ShardError>) -> Void
  ) {
    let start = position ?? Offset(census.range.lowerBound.value - 1)
    guard isServing, isWanted() else { return then(.failure(.electing)) }
    guard start < census.range.upperBound else { return then(.success(census.finished(at: features.time))) }
    let request = ReadRequest(
      filters: [], start: .after(start), maximumBytes: Self.countedBytesPerPage, known: Offset(.max))
    var scan = LogScan(
      request, for: Requester(edge: EdgeReactorID(0), ticket: .none, payer: .node), position: start,
      committed: committed)
    scan.filters = .everything
    scan.includesExpired = true
    scan.completion = { [unowned self] result in
      guard case .success(let page) = result else { return then(result.map { _ in census }) }
      var census = census
      for piece in page.pieces {
        piece.withUnsafeBytes { for record in RecordSequence(trusting: $0) { census.add(record, now: features.time) } }
      }
      reader.enqueue(for: .node) { [unowned self, census] _, _ in
        count(census, after: page.upTo, while: isWanted, then: then)
      }
    }
    features.reads.append(scan)
  }

  // MARK: Previews

  /// Counts the messages that these settings would delete now, in the way in which they would be deleted.
  func preview(_ settings: ClusterSettings, then answer: @escaping (Result<UInt64, ShardError>?) -> Void) {
    let rules = RetentionRules(settings, for: store.shard, in: store.map)
    guard rules.mayKeepLess(than: store.rules) else { return answer(.success(0)) }
    if let running = retention.previews.first(where: { $0.rules == rules }) {
      running.answer.take()?(nil)
      (running.answer, running.askedAt) = (answer, clock)
      return
    }
    // The rules of the last change are not in force yet.
    guard !store.state.expiry.isChanging else { return answer(.failure(.electing)) }
    guard retention.previews.count < RetentionWork.mostPreviews else { return answer(.failure(.overloaded)) }
    var expiry = store.state.expiry
    expiry.use(rules, after: committed, at: features.time)
    guard let census = Census(for: expiry) else { return answer(.success(expiry.expire(at: features.time, committed))) }
    let preview = RetentionWork.Preview(rules, at: clock)
    preview.answer = answer
    retention.previews.append(preview)
    count(census, while: { [unowned self] in retention.previews.contains { $0 === preview } }) {
      [unowned self] result in
      preview.result = result.map { census in
        expiry.apply(census, at: committed)
        return census.expiredMessages + expiry.expire(at: features.time, committed)
      }
      tickPreviews()
    }
  }

  private func tickPreviews() {
    let (pause, now) = (RetentionWork.previewPause, clock)
    for preview in retention.previews where preview.result != nil || now - preview.askedAt >= pause.answer {
      guard let answer = preview.answer.take() else { continue }
      answer(preview.result)
      if preview.result != nil { retention.previews.removeAll { $0 === preview } }
    }
    retention.previews.removeAll { now - $0.askedAt >= pause.question }
  }
}

extension ReplicaStore {
  /// The oldest entry that would be needed after the commands that are due.
  func oldestNeeded(at time: WallTime) -> Offset {
    var expiry = state.expiry
    expiry.use(rules, after: committed, at: time)
    expiry.expire(at: time, committed)
    return state.visibility.endsWithinRequest ? state.oldestNeeded : expiry.oldest ?? committed.next
  }
}
