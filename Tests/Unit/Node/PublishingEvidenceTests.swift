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
}

extension PublishingEvidence {
  fileprivate mutating func confirm(askedAt asked: Int, answeredAt answered: Int) {
    for (shard, request) in requests(for: ShardMap(1), at: .zero + .seconds(asked)) {
      let answer = FeatureAnswer(shard: shard, ticket: request.ticket, result: .success(ProofRequest()))
      _ = consume(.answer(answer), at: .zero + .seconds(answered))
    }
  }
}
