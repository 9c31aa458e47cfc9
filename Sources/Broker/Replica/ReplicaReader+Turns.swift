internal import Core
internal import FeatureKit
internal import Feeds
internal import Journal
internal import Shard

/// How reads take turns, so that no reader keeps an event loop from its other work.
///
/// ```
///   request, or entries from the disk ─┬─ allowance left ─▶ work ─┬─▶ reply
///                                      └─ used up ─▶ queue ◀──────┴─ a search that is not complete
/// ```
extension ReplicaReader {
  typealias Work = (ReadContext, inout ReplicaOutput) -> Void

  /// The most reads that wait for their turn. Further ones are refused as overloaded.
  private static var longestQueue: Int { 16_384 }
  /// The most searches that have begun and are not complete. Each holds a page. Further ones wait.
  private static var mostSearches: Int { 16 }
  /// A read that could not begin in this time is refused as overloaded, and so is a search that is not complete. Its edge no longer waits for it.
  private static var longestWait: TimeSpan { .seconds(8) }

  /// Does the next part of the read that has waited longest.
  func continueQueued(_ context: ReadContext, into output: inout ReplicaOutput) {
    guard !queue.isEmpty else { return }
    let work = queue.removeFirst()
    work(context, &output)
    // A read that must wait again has done nothing, but the turn has to end.
    allowance.use(1)
  }

  /// Lets a request wait until `begin` accepts it.
  func enqueue(
    since: Instant, refuse: @escaping (inout ReplicaOutput) -> Void, begin: @escaping (ReadContext, inout ReplicaOutput) -> Bool,
    into output: inout ReplicaOutput
  ) {
    guard queue.count < Self.longestQueue else { return refuse(&output) }
    queue.append { [unowned self] context, output in
      guard context.now - since < Self.longestWait else { return refuse(&output) }
      if !begin(context, &output) { enqueue(since: since, refuse: refuse, begin: begin, into: &output) }
    }
  }

  /// Whether a request must wait for its turn. What takes only some lookups never waits, so that new subscribers can start beside expensive reads.
  func mustWait(_ request: ReadRequest) -> Bool {
    switch request.start {
    case .latest: false
    case .after, .earliest, .time, .state: allowance.isUsedUp
    case .current, .values, .topics, .last:
      request.filters.contains(where: \.hasWildcard)
        ? allowance.isUsedUp || searchCount >= Self.mostSearches : allowance.isUsedUp && (request.filters.count > 1 || request.start != .current)
    }
  }

  /// Continues a search to its end, over as many turns as it needs.
  func run(
    _ search: consuming TopicSearch, for requester: Requester, since: Instant? = nil, _ context: ReadContext, into output: inout ReplicaOutput,
    then finish: @escaping (inout TopicSearch, ReadContext, inout ReplicaOutput) -> Void
  ) {
    var search = search
    let before = search.steps
    let isComplete = search.advance(in: store.state.topics, by: allowance.steps)
    allowance.use(search.steps - before)
    guard !isComplete else { return finish(&search, context, &output) }
    let since = since ?? context.now
    guard context.now - since < Self.longestWait else { return answer(requester, .failure(.overloaded), into: &output) }
    searchCount += 1
    // Without a second reference, the next part need not copy the page.
    var waiting: TopicSearch? = consume search
    let cuts = store.log.counters.cuts
    queue.append { [unowned self] context, output in
      searchCount -= 1
      // After a cut, the topics may be those of a snapshot, in another order.
      guard context.canRead, cuts == store.log.counters.cuts, let search = waiting.take() else {
        return answer(requester, .failure(context.refusal), into: &output)
      }
      run(search, for: requester, since: since, context, into: &output, then: finish)
    }
  }
}
