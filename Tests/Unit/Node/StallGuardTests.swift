import Core
import Replica
import ShardAPI
import Testing

@testable import Node

@Suite("Pushes for an event loop that is stalled")
struct StallGuardTests {
  enum Way: CaseIterable { case ownShard, otherBroker, link }

  private final class Sender {
    private let way: Way
    private var stallGuard = StallGuard()
    var receipts = 7
    var now = RunningInstant.zero

    init(_ way: Way) { self.way = way }

    /// Returns what enters the mailbox.
    func post(_ replies: ShardReply...) -> [String] {
      var messages: [LoopMessage] =
        switch way {
        case .ownShard: [.localReplies(replies)]
        case .otherBroker: [.brokerReplies(replies, from: NodeID(2))]
        case .link: [.toRemoteEdges(replies.map { AddressedReply(edge: EdgeLoopID(1 << 16), reply: $0) })]
        }
      var undelivered: [UndeliveredRequest] = []
      stallGuard.prepare(&messages, receipts: receipts, at: now, undelivered: &undelivered)
      return messages.flatMap { message -> [ShardReply] in
        switch message {
        case .localReplies(let kept), .brokerReplies(let kept, _): kept
        case .toRemoteEdges(let kept): kept.map(\.reply)
        default: []
        }
      }.map { "\("\($0)".prefix { $0 != "(" }) \($0.shard)" }
    }
  }

  private func push(_ shard: Int) -> ShardReply { .push(FeedPush(shard: ShardID(shard), pieces: [], upTo: Offset(1))) }

  @Test("After a second, each feed ends once, and only answers still enter the mailbox", arguments: Way.allCases)
  func stalled(way: Way) {
    let sender = Sender(way)
    #expect(sender.post(push(0)) == ["push 0"])
    sender.now = .zero + .milliseconds(999)
    #expect(sender.post(push(0)) == ["push 0"])
    sender.now = .zero + .seconds(1)
    #expect(sender.post(push(0), push(1), push(0)) == ["feedEnded 0", "feedEnded 1"])
    #expect(sender.post(push(0), .published(ShardID(0), []), push(1)) == ["published 0"])
    let reopened = InterestReply(shard: ShardID(0), ticket: .none, liveFrom: .zero, closed: [])
    #expect(sender.post(.interest(reopened), push(0), push(1)) == ["interest 0", "feedEnded 0"])
  }

  @Test(
    "A loop that has taken its messages gets pushes again, and new ends when it stalls again", arguments: Way.allCases)
  func recovers(way: Way) {
    let sender = Sender(way)
    for _ in 0..<2 {
      sender.receipts += 1
      sender.now = sender.now + .seconds(60)
      #expect(sender.post(push(0)) == ["push 0"])
      sender.now = sender.now + .seconds(1)
      #expect(sender.post(push(0)) == ["feedEnded 0"])
    }
  }
}
