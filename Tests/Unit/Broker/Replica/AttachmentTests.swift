import Core
import FeatureKit
import Shard
import ShardAPI
import Testing

@testable import Replica

/// Notes what the replica tells it.
private final class Witness: ShardFeature {
  struct Answer: FeatureValue {
    static let feature = FeatureTag(99)
    static let blanks = [Self()]

    func coded(by c: Coder) -> Self { self }
  }

  static let requirement = ShardRequirement.leading
  static let grace: TimeSpan? = .seconds(2)
  static let shorterGraces = [GracePeriod(tag: FeatureTag(98), span: .seconds(1))]
  static let gauges: [FeatureGauge] = []
  var events: [Substring] = []
  var earlierEvents: [Substring] = []

  func handle(_ operation: Answer, from requester: Requester, _ shard: ShardContext<NoTable>) {
    events.append("request")
  }
  func handle(_ event: EdgeEvent, _ shard: ShardContext<NoTable>) { events.append("\(event)".prefix { $0 != "(" }) }
  func handle(_ event: EdgeEvent, after grace: GracePeriod, _ shard: ShardContext<NoTable>) {
    earlierEvents.append("\(event)".prefix { $0 != "(" })
  }
  func handle(_ event: ShardEvent, _ shard: ShardContext<NoTable>) {}
  func measure(_ shard: ShardContext<NoTable>) -> [FeatureGauge: Int] { [:] }
}

@Suite("The attachment at the leader") struct AttachmentTests {
  private let harness: Harness
  private var list: [UInt64] { harness.replica.state.tables[EdgeList.self].entries.map(\.edge.value) }

  init() throws {
    harness = try Harness { $0.features = [Witness.self] }
    ask(from: 1)
    #expect(harness.replies.isEmpty, "the next leader would not know the edge yet")
    harness.settle()
    #expect(harness.replies.map { $0.reply.pushed(as: ShardAPI.Attachment.Signal.self)?.value } == [.attach])
    #expect(events() == ["settled", "attached", "request", "reported"])
  }

  private func ask(from edge: UInt32) {
    let request = FeatureRequest(Witness.Answer(), .attached)
    harness.receive(ShardRequest(edge: EdgeLoopID(edge), ticket: harness.ticket(), .feature(request)))
  }

  private func events(after milliseconds: Int = 0) -> [Substring] {
    for _ in 0..<milliseconds / 100 {
      harness.tick()
      harness.settle()
    }
    return exchange(&harness.replica.service.features.host.feature(Witness.self)!.events, with: [])
  }

  @Test("A request after a missing one has no effect, and ends the attachment")
  func missingRequest() {
    _ = harness.edges.signal(.heartbeat(receivedBytes: 0), of: 1)
    ask(from: 1)
    #expect(events() == [])
    #expect(harness.replies.detachments == [1: .electing])
  }

  @Test("An edge whose link closes is lost after the grace, unless it returns", arguments: [true, false])
  func closedLink(returns: Bool) {
    harness.replica.removeEdge(EdgeLoopID(1))
    #expect(events(after: 1900) == [])
    if returns { ask(from: 1) }
    #expect(events(after: 200) == (returns ? ["attached", "request", "reported"] : ["lost"]))
    #expect(list == (returns ? [1] : []))
  }

  @Test("A shorter grace has its own 'settled' and 'lost', and the log names it by its tag")
  func shorterGrace() throws {
    let witness = try #require(harness.replica.service.features.host.feature(Witness.self))
    harness.replica.removeEdge(EdgeLoopID(1))
    #expect(events(after: 900) == [] && witness.earlierEvents == ["settled"])
    #expect(events(after: 300) == [] && witness.earlierEvents == ["settled", "lost"])
    #expect(harness.replica.state.tables[EdgeList.self].entries.map(\.lostFor) == [[FeatureTag(98)]])
  }

  @Test("A silent edge is lost after the timeout, in which a pause of the leader does not count")
  func silence() {
    harness.edges.silent = [1]
    harness.tick(after: 3_600_000)
    #expect(events(after: 5500) == [])
    #expect(events(after: 500) == ["lost"])
  }

  @Test("A new leader settles as soon as the edges of the old one have reported")
  func settles() throws {
    try harness.reopen()
    ask(from: 2)
    #expect(!events(after: 1900).contains("settled"))
    ask(from: 1)
    #expect(events() == ["attached", "request", "reported", "settled"])
  }

  @Test("It does not wait for ever for an edge that is gone, or that never ends its report", arguments: [true, false])
  func givesUp(isGone: Bool) throws {
    try harness.reopen()
    harness.edges.slow = [1]
    if !isGone { ask(from: 1) }
    #expect(!events(after: isGone ? 1900 : 6900).contains("settled"))
    #expect(events(after: 200).last == "settled")
  }
}
