internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// The leader's part of retention: it proposes new rules and expiry commands, and reads the log to count the messages
/// of changed rules. See `Expiry`.
final class RetentionController {
  /// A count of what other settings would delete, for an operator.
  private final class Preview {
    let settings: ClusterSettings
    /// The last split that the count has seen. After another split, the shard has other messages.
    let sharedUpTo: Offset
    var result: Result<UInt64, ShardError>?
    var askedAt: Instant
    /// Gets nil if the count is not done, so that the request does not time out.
    var answer: ((Result<UInt64, ShardError>?) -> Void)?

    init(_ settings: ClusterSettings, sharedUpTo: Offset, at now: Instant) {
      self.settings = settings
      self.sharedUpTo = sharedUpTo
      askedAt = now
    }
  }

  private static let mostPreviews = 4
  /// The longest wait for an answer, and the time for which a count continues without a question.
  private static let previewPause = (answer: TimeSpan.seconds(1), question: TimeSpan.seconds(5))
  /// With this many bytes of events, a shard gives events their own rules even if nothing must expire yet. Their limits
  /// apply from then on.
  private static let fewEventBytes = 64 << 10
  private static var countedBytesPerPage: Int { 1 << 20 }

  private let store: ReplicaStore
  private let role: ReplicaRole
  private let writer: LogWriter
  private let reader: ReplicaReader
  private let features: FeatureSet
  private let maintenance: ReplicaMaintenance
  /// Whether a command is not applied yet.
  private var isProposing = false
  private var isCounting = false
  /// A finished count, and the last split that it has seen. See `proposeDueCommand`.
  private var counted: (census: Census, sharedUpTo: Offset)?
  /// A count that has failed is not repeated before this time.
  private var countsAt = Instant.zero
  private var previews: [Preview] = []

  init(
    _ role: ReplicaRole, _ writer: LogWriter, _ reader: ReplicaReader, _ features: FeatureSet,
    _ maintenance: ReplicaMaintenance
  ) {
    store = role.store
    self.role = role
    self.writer = writer
    self.reader = reader
    self.features = features
    self.maintenance = maintenance
  }

  func tick(into output: inout ReplicaOutput) {
    if !previews.isEmpty { tickPreviews() }
    guard role.appendRefusal == nil else { return }
    proposeDueCommand()
    writer.appendCommands(into: &output)
    guard !isCounting, counted == nil, !isProposing, role.now >= countsAt,
      let census = Census(for: store.state.expiry)
    else { return }
    isCounting = true
    let sharedUpTo = store.state.visibility.sharedUpTo
    count(census, while: { [store] in census.isAwaited(by: store.state.expiry) }) { [unowned self] result in
      isCounting = false
      guard case .success(let census) = result else { return countsAt = role.now + .seconds(1) }
      counted = (census.finished(at: role.time), sharedUpTo)
    }
  }

  /// New rules come first, so nothing expires under rules that the leader knows to be outdated.
  ///
  /// Only one command is in flight at a time, so each is applied to the state that it was checked against here. That
  /// matters most for a census, which identifies rules by their position. If a census were applied after a change of
  /// the rules, the messages of one rule would expire by the limits of another.
  func proposeDueCommand() {
    writer.use(store.rules)
    guard !isProposing else { return }
    if let command = doubtCommand { return propose(command) }
    let (wanted, current) = (store.rules, store.state.expiry.rules)
    let isOutdated = wanted.version >= max(1, current.version) && !wanted.hasSameLimits(as: current)
    // A command takes an offset, which users see as a hole between the positions of their messages. So a shard with
    // only the default limits writes them into its log when the first message must expire.
    let areNeeded =
      current.version > 0 || !store.cluster.rules.isEmpty || store.state.expiry.eventBytes >= Self.fewEventBytes
    if isOutdated, areNeeded || store.state.expiry.isDue(at: role.time, under: wanted) {
      if !store.state.expiry.isChanging { propose(.useRules(wanted)) }
    } else if let census = removeValidCensus() {
      propose(.count(census))
    } else if isOutdated {
      return
    } else if store.state.expiry.isDue(at: role.time, under: current) {
      propose(.expire)
    } else if store.state.expiry.hasGuesses, maintenance.eraser.firstUndivided == nil {
      propose(.recount)
    }
  }

  /// The command that tells the state whether the node doubts its time; nil if the state knows already.
  private var doubtCommand: ShardCommand? {
    let isOpen = store.state.expiry.doubts.isOpen
    guard let since = role.timeDoubtedSince else { return isOpen ? .trustTime : nil }
    return isOpen ? nil : .doubtTime(since: since)
  }

  private func removeValidCensus() -> Census? {
    guard let (census, sharedUpTo) = counted.take() else { return nil }
    return sharedUpTo == store.state.visibility.sharedUpTo && census.isAwaited(by: store.state.expiry) ? census : nil
  }

  private func propose(_ command: ShardCommand) {
    assert(!isProposing, "the state can change before this command is applied")
    isProposing = true
    writer.addCleanup(command) { [unowned self] _ in isProposing = false }
  }

  /// Reads the census's topics page by page, in the turns of the node's own work.
  private func count<Count: LogCount>(
    _ census: Count, after position: Offset? = nil, while isWanted: @escaping () -> Bool,
    then: @escaping (Result<Count, ShardError>) -> Void
  ) {
    let start = position ?? Offset(census.range.lowerBound.value - 1)
    guard role.isServing, isWanted() else { return then(.failure(.electing)) }
    let filters = census.filters
    guard start < census.range.upperBound, filters != [] else { return then(.success(census)) }
    let request = ReadRequest(
      filters: filters ?? [], start: .after(start), maximumBytes: Self.countedBytesPerPage, known: Offset(.max))
    var scan = LogScan(
      request, for: Requester(edge: EdgeLoopID(0), ticket: .none, account: .node), position: start,
      committed: store.committed)
    if filters == nil { scan.filters = .everything }
    scan.includesExpired = true
    scan.completion = { [unowned self] result in
      guard case .success(let page) = result else { return then(result.map { _ in census }) }
      var census = census
      for piece in page.pieces {
        piece.withUnsafeBytes { for record in RecordSequence(trusting: $0) { census.add(record, now: role.time) } }
      }
      reader.enqueue(for: .node) { [unowned self, census] _, _ in
        count(census, after: page.upTo, while: isWanted, then: then)
      }
    }
    features.read(scan)
  }

  // MARK: Previews

  /// Counts the messages that these settings and their planned splits would delete now.
  func preview(_ settings: ClusterSettings, then answer: @escaping (Result<UInt64, ShardError>?) -> Void) {
    let sharedUpTo = store.state.visibility.sharedUpTo
    if let running = previews.first(where: { $0.settings == settings && $0.sharedUpTo == sharedUpTo }) {
      running.answer.take()?(nil)
      (running.answer, running.askedAt) = (answer, role.now)
      return
    }
    let deletions = DeletionPreview(
      of: settings, replacing: store.rules, in: ShardHalf(store.shard, in: store.map), store.state,
      logBytes: store.log.retainedBytes, at: role.time)
    guard let deletions else { return answer(.failure(.electing)) }
    guard deletions.needsMessages else { return answer(.success(deletions.deletedMessages(at: role.time))) }
    guard previews.count < Self.mostPreviews else { return answer(.failure(.overloaded)) }
    let preview = Preview(settings, sharedUpTo: sharedUpTo, at: role.now)
    preview.answer = answer
    previews.append(preview)
    let isWanted = { [unowned self] in
      sharedUpTo == store.state.visibility.sharedUpTo && previews.contains { $0 === preview }
    }
    count(deletions, while: isWanted) { [unowned self] result in
      preview.result = result.map { $0.deletedMessages(at: role.time) }
      tickPreviews()
    }
  }

  private func tickPreviews() {
    let (pause, now) = (Self.previewPause, role.now)
    for preview in previews where preview.result != nil || now - preview.askedAt >= pause.answer {
      guard let answer = preview.answer.take() else { continue }
      answer(preview.result)
      if preview.result != nil { previews.removeAll { $0 === preview } }
    }
    previews.removeAll { now - $0.askedAt >= pause.question }
  }
}

extension ReplicaStore {
  /// The oldest entry that would be needed after the commands that are due.
  func oldestNeeded(at time: WallTime) -> Offset {
    var expiry = state.expiry
    // Separating the events needs a census, and until then nothing could expire.
    let isPending = rules.separatesEvents && !expiry.rules.separatesEvents
    expiry.use(isPending ? RetentionRules(cluster, for: shard, in: map) : rules, after: committed, at: time)
    expiry.expire(at: time, committed)
    return state.visibility.endsWithinRequest ? state.oldestNeeded : expiry.oldest ?? committed.next
  }
}
