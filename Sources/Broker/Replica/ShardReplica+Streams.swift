internal import Core
internal import FeatureKit
internal import Feeds
internal import Shard

/// Durable streams: their status, and the removal of those that have expired. The log changes them, like everything else.
extension ShardReplica {
  /// How many streams are examined at a time, to find those that have expired.
  private static var examinedStreams: Int { 10_000 }

  /// Answers a request for the status of a stream. Only the leader knows the newest one.
  func answerStatus(of topic: Topic, _ requester: Requester, wall: WallTime, into output: inout ReplicaOutput) {
    let result: Result<StreamStatus?, ShardError> =
      knowsNewestOffset ? .success(topic.bytes.withUnsafeBytes { state.stream($0, at: wall) }) : .failure(consensusRefusal() ?? .electing)
    let reply = StreamReply(shard: settings.shard, ticket: requester.ticket, result: result)
    output.replies.append(AddressedReply(edge: requester.edge, reply: .stream(reply)))
  }

  /// Deletes the messages of streams that have expired. Until then, nobody can read the streams, but subscribers of the topics see the messages.
  func purgeExpiredStreams(wall: WallTime, into output: inout ReplicaOutput) {
    append(.purge, for: state.expiredStreams(at: wall, examining: ShardReplica.examinedStreams), wall: wall, into: &output)
  }

  /// Deletes the topics that were not used for as long as their `TopicRetention`, so that their disk space is released.
  func deleteExpiredTopics(wall: WallTime, into output: inout ReplicaOutput) {
    guard !settings.topicRetention.isEmpty else { return }
    let expired = state.expiredTopics(examining: ShardReplica.examinedStreams) {
      [rules = settings.topicRetention, gate = admission.gate] topic, time in
      rules.isExpired(topic, lastUsed: time, at: wall) && !gate.hasRecords(of: topic)
    }
    append(.delete, for: expired, wall: wall, into: &output)
  }

  private func append(_ action: StreamChange.Action, for expired: [Bytes], wall: WallTime, into output: inout ReplicaOutput) {
    guard !expired.isEmpty else { return }
    let batch = PublishBatch()
    var change = ByteBuffer()
    StreamChange(action).encode(into: &change)
    let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
    var draft = RecordDraft()
    draft.flags = .noMessage
    for topic in expired {
      let before = batch.records.count
      topic.withUnsafeBytes { topic in
        change.withUnsafeBytes { change in
          draft.encode(topic: topic, type: nothing, contentType: nothing, key: nothing, properties: change, payload: nothing, into: &batch.records)
        }
      }
      batch.entries.append(PublishEntry(ticket: .none, length: batch.records.count - before, wantsAnswer: false))
    }
    publish(batch, from: EdgeReactorID(0), wall: wall, into: &output)
  }
}
