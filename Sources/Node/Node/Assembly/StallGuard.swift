internal import Broker
internal import Core
internal import Replica
internal import ShardAPI
internal import Wire

/// A request that did not get through to its shard.
struct UndeliveredRequest {
  let request: ShardRequest
  let shard: ShardID
  /// Nil for a shard of this node.
  var broker: NodeID?
}

/// Keeps the messages of one event loop from piling up in the mailbox of another one that is stalled, for example by a
/// disk that hangs. It treats that mailbox like a link without room:
///
/// - Requests go back to their routers. A router's own limits would not be enough: when a request times out, the router
///   accepts the next one, while the old one still waits in the mailbox.
/// - Messages between replicas are dropped, and Raft repeats them. So are questions to all nodes, which time out.
/// - The end of a feed is sent instead of its pushes. The subscribers' event loop later reads the stored messages from
///   the log. Unstored ones are lost.
struct StallGuard {
  /// A loop is stalled if it has not taken its messages for this time.
  static let patience = TimeSpan.seconds(1)

  private typealias Feed = EndedFeeds.Feed

  /// The first post since the other loop last took its messages, with `Mailbox.receiptCount` before it.
  private var firstPost: (receipts: Int, at: RunningInstant)?
  private var endedFeeds = EndedFeeds()
  private(set) var unstoredDropped = 0
  /// Whether the stalled loop's own subscribers have lost unstored messages, and it will learn of that.
  private var hasReportedLoss = false

  func isStalled(receipts: Int, at now: RunningInstant) -> Bool {
    firstPost.map { $0.receipts == receipts && now - $0.at >= Self.patience } ?? false
  }

  /// Call this before each post.
  mutating func prepare(
    _ messages: inout [LoopMessage], receipts: Int, at now: RunningInstant, undelivered: inout [UndeliveredRequest]
  ) {
    if firstPost?.receipts != receipts {
      firstPost = (receipts, now)
      endedFeeds = EndedFeeds()
      hasReportedLoss = false
    } else if isStalled(receipts: receipts, at: now) {
      let isFirstLoss = !hasReportedLoss && messages.contains(where: \.hasUnstoredForOwnClients)
      messages = messages.compactMap { withoutRequests($0, &undelivered) }.compactMap { withoutPushes($0) }
      guard isFirstLoss else { return }
      hasReportedLoss = true
      messages.append(.unstoredDropped)
    }
  }

  private func withoutRequests(_ message: LoopMessage, _ undelivered: inout [UndeliveredRequest]) -> LoopMessage? {
    switch message {
    case .broker(.request(let shard, let request)), .remoteRequest(let shard, let request, _):
      undelivered.append(UndeliveredRequest(request: request, shard: shard))
    case .toPeer(let node, let messages):
      for case .request(let shard, let request) in messages {
        undelivered.append(UndeliveredRequest(request: request, shard: shard, broker: node))
      }
    case .broker(.message), .linkReceived(_, .replica), .linkReceived(_, .heartbeats): break
    case .question, .routeQuestion, .linkReceived(_, .question): break
    default: return message
    }
    return nil
  }

  private mutating func withoutPushes(_ message: LoopMessage) -> LoopMessage? {
    switch message {
    case .localReplies(let replies):
      let kept = replies.compactMap { replace($0, of: Feed(shard: $0.shard)) }
      return kept.isEmpty ? nil : .localReplies(kept)
    case .brokerReplies(let replies, let broker):
      let kept = replies.compactMap { replace($0, of: Feed(shard: $0.shard, broker: broker)) }
      return kept.isEmpty ? nil : .brokerReplies(kept, from: broker)
    case .toRemoteEdges(let replies):
      let kept = replies.compactMap { addressed in
        replace(addressed.reply, of: Feed(shard: addressed.reply.shard, edge: addressed.edge)).map {
          AddressedReply(edge: addressed.edge, reply: $0)
        }
      }
      return kept.isEmpty ? nil : .toRemoteEdges(kept)
    default: return message
    }
  }

  private mutating func replace(_ reply: ShardReply, of feed: Feed) -> ShardReply? {
    switch reply {
    case .push: return endedFeeds.end(feed)
    case .unstored(let push):
      unstoredDropped += push.recordCount
      return nil
    default:
      endedFeeds.notePassing(reply, of: feed)
      return reply
    }
  }
}

extension LoopMessage {
  fileprivate var hasUnstoredForOwnClients: Bool {
    switch self {
    case .localReplies(let replies), .brokerReplies(let replies, _):
      replies.contains { if case .unstored = $0 { true } else { false } }
    default: false
    }
  }
}
