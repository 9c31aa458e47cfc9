import Core
import ShardAPI
import Testing

@Suite struct RefusingTests {
  static let edge = EdgeLoopID(3), shard = ShardID(5), ticket = Ticket(7)
  static let refusal = ShardError.notLeader(NodeID(9))

  @Test("The refusal of a batch contains the publishers that wait, in order")
  func publish() {
    let batch = PublishBatch()
    for (number, waits) in [(1, true), (2, false), (3, true)] {
      batch.entries.append(PublishEntry(ticket: Ticket(UInt64(number)), length: 0, wantsAnswer: waits))
    }
    let reply = ShardRequest.publish(batch, from: Self.edge).refused(Self.refusal, by: Self.shard)
    guard case .published(Self.shard, let results) = reply else { return unexpected(reply) }
    #expect(results.map(\.ticket) == [Ticket(1), Ticket(3)])
    #expect(results.allSatisfy { $0.outcome == .refused(Self.refusal) })
  }

  @Test("The refusal of a batch without waiting publishers is empty")
  func silentPublish() {
    let batch = PublishBatch()
    batch.entries.append(PublishEntry(ticket: Self.ticket, length: 0, wantsAnswer: false))
    let reply = ShardRequest.publish(batch, from: Self.edge).refused(Self.refusal, by: Self.shard)
    guard case .published(Self.shard, let results) = reply else { return unexpected(reply) }
    #expect(results.isEmpty)
  }

  @Test("The refusal of a read has the ticket of the read")
  func read() {
    let request = ShardRequest(
      edge: Self.edge, ticket: Self.ticket, .read(ReadRequest(filters: [], start: .latest, maximumBytes: 1)))
    let reply = request.refused(Self.refusal, by: Self.shard)
    guard case .read(let answer) = reply else { return unexpected(reply) }
    #expect(answer.shard == Self.shard && answer.ticket == Self.ticket)
    #expect(throws: Self.refusal) { try answer.result.get() }
  }

  @Test("The refusal of a history request has the ticket of the request")
  func history() throws {
    let request = ShardRequest(
      edge: Self.edge, ticket: Self.ticket, .history(HistoryRequest(topic: try Topic("t"), before: nil, limit: 1)))
    let reply = request.refused(Self.refusal, by: Self.shard)
    guard case .history(let answer) = reply else { return unexpected(reply) }
    #expect(answer.shard == Self.shard && answer.ticket == Self.ticket)
    #expect(throws: Self.refusal) { try answer.result.get() }
  }

  @Test("The refusal of a request to a feature has the ticket of the request")
  func feature() throws {
    let request = ShardRequest(
      edge: Self.edge, ticket: Self.ticket, .feature(FeatureRequest(ShardAPI.Attachment.Signal.attach, .forClient)))
    let answer = try #require(FeatureAnswer<ShardAPI.Attachment.Signal>(request.refused(Self.refusal, by: Self.shard)))
    #expect(answer.shard == Self.shard && answer.ticket == Self.ticket)
    #expect(throws: Self.refusal) { try answer.result.get() }
  }

  @Test("The refusal of an interest change ends the feed")
  func interest() {
    let change = ShardRequest(edge: Self.edge, ticket: Self.ticket, .interest(InterestChange(add: [], remove: [])))
    let reply = change.refused(Self.refusal, by: Self.shard)
    guard case .feedEnded(Self.shard, Self.refusal) = reply else { return unexpected(reply) }
  }

  private func unexpected(_ reply: ShardReply) { Issue.record("answered with \(reply)") }
}
