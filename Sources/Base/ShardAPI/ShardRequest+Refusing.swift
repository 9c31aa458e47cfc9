public import Core

extension ShardRequest {
  /// The reply of a shard that refuses this request. For a batch, it contains only the publishes that wait for an
  /// answer.
  public func refused(_ refusal: ShardError, by shard: ShardID) -> ShardReply {
    switch operation {
    case .publish(let batch):
      let waiting = batch.entries.filter(\.wantsAnswer)
      return .published(shard, waiting.map { PublishResult(ticket: $0.ticket, outcome: .refused(refusal)) })
    case .unstored, .awaitsEndOfEpoch: return .unstoredAnswer(shard, refusal)
    case .read, .withdrawal: return .read(ReadReply(shard: shard, ticket: ticket, result: .failure(refusal)))
    case .history: return .history(HistoryReply(shard: shard, ticket: ticket, result: .failure(refusal)))
    case .interest: return .feedEnded(shard, refusal)
    case .owned: return .owned(OwnedReply(shard: shard, ticket: ticket, result: .failure(refusal)))
    case .feature(let request):
      return .feature(
        FeatureReply(shard: shard, feature: request.feature, .answer(ticket, .failure(refusal)), stamp: request.stamp))
    }
  }

  /// The reply to a request that cannot be passed on to its shard at the moment. Nil for those that are never repeated.
  public func undelivered(to shard: ShardID) -> ShardReply? {
    switch operation {
    case .publish: .returned(shard, ReturnedBatch(attempt: attempt.number, missingAfter: attempt.number))
    case .read, .history, .interest, .owned, .feature: refused(.notDelivered, by: shard)
    case .unstored, .awaitsEndOfEpoch, .withdrawal: nil
    }
  }
}
