import Core
import Replica
import ShardAPI
import Testing

@testable import Node

@Suite("The evidence that publishing works") struct PublishingEvidenceTests {
  @Test("A confirmation is as old as its request, and a late one is renewed at once")
  func lateConfirmation() {
    var evidence = PublishingEvidence()
    func confirm(askedAt asked: Int, answeredAt answered: Int) {
      for (shard, request) in evidence.requests(for: ShardMap(1), at: .zero + .seconds(asked)) {
        let answer = FeatureAnswer(shard: shard, ticket: request.ticket, result: .success(ProofRequest()))
        _ = evidence.consume(.answer(answer), at: .zero + .seconds(answered))
      }
    }
    confirm(askedAt: 0, answeredAt: 7)
    #expect(evidence.unproven(at: .zero + .seconds(7)) == [ShardID(0)])
    confirm(askedAt: 7, answeredAt: 7)
    #expect(evidence.unproven(at: .zero + .seconds(12)).isEmpty)
  }
}
