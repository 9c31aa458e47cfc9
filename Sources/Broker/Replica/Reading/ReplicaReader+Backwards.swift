internal import Core
internal import FeatureKit
internal import Journal
internal import Shard
internal import ShardAPI

/// How histories and reads of the last messages begin and end.
extension ReplicaReader {
  func findLastMessages(
    _ request: ReadRequest, _ count: Int, for requester: Requester, _ context: ReadContext,
    into output: inout ReplicaOutput
  ) {
    let limit = settings.maximumChainRecords
    var chain = TopicChainRead(
      of: request.filters, after: request.progress, requester: requester, purpose: .last(upTo: store.committed),
      maximumRecords: limit,
      maximumBytes: request.maximumBytes, since: context.now)
    guard !chain.isResumed else { return resume(chain, context, into: &output) }
    chain.isBehind = context.isBehind
    chain.isLast = store.state.topics.areClosed(request.filters)
    // Topics can get newer messages during the search.
    chain.before = store.committed.next
    guard count > 0 else { return continueRead(.chain(chain), context, into: &output) }
    // The newest messages of all topics are on the chains with the newest heads.
    let search = TopicSearch(for: .heads(atMost: limit), matching: request.filters, after: store.beforeFirst)
    run(search, for: requester, since: context.now, context, into: &output) { [unowned self] found, context, output in
      chain.omitsTopics = found.hasMore
      for head in found.heads { chain.push(TopicChainRead.Step(offset: head, remaining: min(count, limit))) }
      continueRead(.chain(chain), context, into: &output)
    }
  }

  func begin(
    _ request: HistoryRequest, for requester: Requester, _ context: ReadContext, into output: inout ReplicaOutput
  ) {
    guard context.canRead else { return answer(requester, history: .failure(context.refusal), into: &output) }
    guard hasRoom(for: requester) else { return answer(requester, history: .failure(.overloaded), into: &output) }
    let limit = min(request.limit, settings.maximumChainRecords)
    var chain = TopicChainRead(
      of: [Filter(request.topic)], after: request.progress, requester: requester, purpose: .history,
      maximumRecords: limit,
      maximumBytes: HistoryRequest.pageBytes, since: context.now)
    let head = request.topic.bytes.withUnsafeBytes { store.state.topics.newest($0) }
    chain.after = request.topic.bytes.withUnsafeBytes { store.state.floor(of: $0) }
    guard !chain.isResumed else { return resume(chain, context, into: &output) }
    chain.isBehind = context.isBehind
    let gone = request.topic.bytes.withUnsafeBytes {
      max(store.state.visibility.start(of: $0), store.state.expiry.start(of: $0))
    }
    if let before = request.before, before > .zero, before <= max(gone, store.beforeFirst) {
      return answer(requester, history: .failure(.positionGone), into: &output)
    }
    chain.before = min(request.before ?? Offset(.max), store.committed.next)
    if head > chain.after, limit > 0 {
      if chain.before <= head, chain.before >= store.log.first, !store.state.visibility.isIncomplete(chain.before) {
        chain.probe = (request.topic, head)
        chain.push(TopicChainRead.Step(offset: chain.before, remaining: limit))
      } else if chain.before > store.log.first {
        chain.push(TopicChainRead.Step(offset: head, remaining: limit))
      }
    }
    continueRead(.chain(chain), context, into: &output)
  }

  /// Begins a further page. The earlier ones can be from a replica that has more entries.
  private func resume(_ chain: TopicChainRead, _ context: ReadContext, into output: inout ReplicaOutput) {
    guard (chain.steps.first?.offset ?? .zero) <= store.committed else {
      return refuse(.chain(chain), context.refusal, into: &output)
    }
    continueRead(.chain(chain), context, into: &output)
  }

  func answer(_ chain: TopicChainRead, _ context: ReadContext, into output: inout ReplicaOutput) {
    store.counters.returnedBytes += UInt64(chain.found.reduce(0) { $0 + $1.count })
    let isBehind = chain.isBehind || context.isBehind
    switch chain.purpose {
    case .history:
      answer(
        chain.requester, history: .success(chain.found), isBehind: isBehind, progress: chain.progress,
        into: &output)
    case .last(let upTo):
      let pieces = chain.found.isEmpty ? [] : [Bytes(joining: Array(chain.found.reversed()))]
      var page = ReadReply.Page(pieces: pieces, upTo: upTo, committed: upTo, isBehind: isBehind, isLast: chain.isLast)
      page.isTruncated = chain.omitsTopics || chain.omitsMessages
      answer(chain.requester, .success(page), progress: chain.progress, into: &output)
    }
  }
}
