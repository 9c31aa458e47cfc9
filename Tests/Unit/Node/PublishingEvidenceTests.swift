import Core
import Replica
import ShardAPI
import Testing

@testable import Node

@Suite("The evidence that publishing works") struct PublishingEvidenceTests {
  @Test("A late confirmation is as old as its request, and is renewed at once")
  func lateConfirmation() {
    var evidence = PublishingEvidence()
    evidence.confirm(askedAt: 0, answeredAt: 7)
    #expect(evidence.unproven(at: .zero + .seconds(7)) == [ShardID(0)])
    evidence.confirm(askedAt: 7, answeredAt: 7)
    #expect(evidence.unproven(at: .zero + .seconds(12)).isEmpty)
  }

  @Test("A shard that commits every four seconds is not stopped, until a request has waited for five")
  func slowCommits() {
    var evidence = PublishingEvidence()
    evidence.confirm(askedAt: 0, answeredAt: 4)
    #expect(evidence.unproven(at: .zero + .seconds(8)).isEmpty)
    evidence.confirm(askedAt: 4, answeredAt: 8)
    #expect(evidence.unproven(at: .zero + .seconds(12)).isEmpty)
    #expect(evidence.unproven(at: .zero + .seconds(13)) == [ShardID(0)])
  }

  @Test("A publish that another event loop has had accepted makes up for a late confirmation, unless one is stalled")
  func acceptedPublish() {
    var evidence = PublishingEvidence()
    evidence.confirm(askedAt: 0, answeredAt: 7)
    let (now, shard) = (Instant.zero + .seconds(7), [ShardID(0)])
    let first = evidence.report(at: now, stalled: [], accepting: [])
    let accepting = PublishingEvidence().report(at: now, stalled: [], accepting: shard)
    let stalled = PublishingEvidence().report(at: now, stalled: shard, accepting: [])
    #expect(PublishingEvidence.unproven(in: [first, accepting]).isEmpty)
    #expect(PublishingEvidence.unproven(in: [first, accepting, stalled]) == shard)
  }

  @Test("A shard that refuses to confirm is stopped, although a nearly full disk still accepts some publishes")
  func refusal() {
    var evidence = PublishingEvidence()
    evidence.confirm(askedAt: 0, answeredAt: 0, with: .failure(.diskFull))
    let report = evidence.report(at: .zero + .seconds(1), stalled: [], accepting: [ShardID(0)])
    #expect(PublishingEvidence.unproven(in: [report]) == [ShardID(0)])
  }
}

extension PublishingEvidence {
  fileprivate func unproven(at now: Instant) -> [ShardID] {
    Self.unproven(in: [report(at: now, stalled: [], accepting: [])])
  }

  fileprivate mutating func confirm(
    askedAt asked: Int, answeredAt answered: Int,
    with result: Result<ProofRequest, ShardError> = .success(ProofRequest())
  ) {
    for (shard, request) in requests(for: ShardMap(1), at: .zero + .seconds(asked)) {
      let answer = FeatureAnswer(shard: shard, ticket: request.ticket, result: result)
      _ = consume(.answer(answer), at: .zero + .seconds(answered))
    }
  }
}
