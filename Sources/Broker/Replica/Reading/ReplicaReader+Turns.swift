internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// How reads take turns, so that no reader keeps an event loop from its other work. In the queue, accounts take turns, so
/// more reads do not get an account more time.
///
/// ```
///   request, or entries from the disk ─┬─ time is left ───▶ work ─┬─▶ reply
///                                      └─ used up ─▶ queue ◀──────┴─ a search that is not complete
/// ```
extension ReplicaReader {
  typealias Work = (ReadContext, inout ReplicaOutput) -> Void

  /// The most reads that wait for their turn. Further ones are refused as overloaded.
  private static var longestQueue: Int { 16_384 }
  /// A read that could not begin in this time is refused as overloaded, and so is a search that is not complete. Its
  /// edge no longer waits for it.
  static var longestWait: TimeSpan { .seconds(8) }

  /// Handles a request for a page or for a history.
  func receive(_ request: ShardRequest, _ context: ReadContext, into output: inout ReplicaOutput) {
    if case .read = request.operation { store.counters.reads += 1 } else { store.counters.histories += 1 }
    withdrawn.note(request)
    slice.measure { beginOrWait(request, since: context.now, hasTime: !slice.isUsedUp, context, into: &output) }
  }

  /// Does the next part of one read of the account whose turn it is.
  func continueQueued(_ context: ReadContext, into output: inout ReplicaOutput) {
    queue.popFirst()?(context, &output)
  }

  func enqueue(for account: AccountID, _ work: @escaping Work) { queue.append(work, for: account) }

  /// Runs work that the node has started itself; see `ShardContext.runJob`.
  func runJob(_ step: @escaping (_ rows: Int) -> Bool) {
    var hasMore = false
    slice.measure { repeat { hasMore = step(settings.rowsPerStep) } while hasMore && !slice.isUsedUp }
    if hasMore { enqueue(for: .node) { [unowned self] _, _ in runJob(step) } }
  }

  /// A read always `hasTime` in its turn of the queue, so it advances however short the slice is.
  private func beginOrWait(
    _ request: ShardRequest, since: Instant, hasTime: Bool, _ context: ReadContext, into output: inout ReplicaOutput
  ) {
    guard context.now - since < Self.longestWait else { return refuseAsOverloaded(request, into: &output) }
    let requester = Requester(edge: request.edge, ticket: request.ticket, account: request.account)
    switch request.operation {
    case .read(let read) where mayBegin(read, of: request.account, hasTime: hasTime):
      begin(read, for: requester, context, into: &output)
    case .history(let history) where hasTime: begin(history, for: requester, context, into: &output)
    default:
      guard AccountID.hasRoom(used: queue.count, own: queue.count(of: request.account), limit: Self.longestQueue) else {
        return refuseAsOverloaded(request, into: &output)
      }
      enqueue(for: request.account) { [unowned self] context, output in
        guard !withdrawn.contains(requester) else { return }
        beginOrWait(request, since: since, hasTime: true, context, into: &output)
      }
    }
  }

  private func refuseAsOverloaded(_ request: ShardRequest, into output: inout ReplicaOutput) {
    output.replies.append(AddressedReply(edge: request.edge, reply: request.refused(.overloaded, by: settings.shard)))
  }

  /// A read that needs only a few lookups never waits, so that new subscribers can start while expensive reads run.
  private func mayBegin(_ request: ReadRequest, of account: AccountID, hasTime: Bool) -> Bool {
    switch request.start {
    case .latest: return true
    case .after, .earliest, .time, .state, .expiry, .entries: return hasTime
    case .current where request.filters.count == 1 && !request.filters[0].hasWildcard: return true
    case .current, .values, .last: if TopicSearch.needsOneStep(request.filters) { return hasTime }
    case .topics: break
    }
    return hasTime
      && AccountID.hasRoom(
        used: searches.count, own: searches.count { $0 == account }, limit: settings.reading.searches)
  }

  /// Continues a search to its end, over as many turns as it needs.
  func run(
    _ search: consuming TopicSearch, for requester: Requester, since: Instant, _ context: ReadContext,
    into output: inout ReplicaOutput,
    then finish: @escaping (inout TopicSearch, ReadContext, inout ReplicaOutput) -> Void
  ) {
    var search = search
    var isComplete: Bool
    repeat {
      isComplete = store.state.advance(&search, by: settings.reading.searchSteps)
    } while !isComplete && !slice.isUsedUp
    guard !isComplete else { return finish(&search, context, &output) }
    guard context.now - since < Self.longestWait else { return answer(requester, .failure(.overloaded), into: &output) }
    searches.append(requester.account)
    // Without a second reference, the next part need not copy the page.
    var waiting: TopicSearch? = consume search
    let cuts = store.log.counters.cuts
    enqueue(for: requester.account) { [unowned self] context, output in
      if let index = searches.firstIndex(of: requester.account) { searches.remove(at: index) }
      guard !withdrawn.contains(requester) else { return }
      // A snapshot from the leader may have replaced the state while the search waited. Its topics have other indices,
      // so the search would skip some.
      guard context.canRead, cuts == store.log.counters.cuts, let search = waiting.take() else {
        return answer(requester, .failure(context.refusal), into: &output)
      }
      run(search, for: requester, since: since, context, into: &output, then: finish)
    }
  }
}
