internal import Core
internal import FeatureKit
internal import Shard
internal import ShardAPI

/// Answers one `ErasureRequest`.
///
/// A removal hides whatever is at its offset. So the leader allows one only for a message that it has seen in the
/// client's topic. What the retention has hidden needs no such proof, because erasing it changes nothing for readers.
struct ErasureService {
  let host: ReplicaFeatureHost
  unowned let writer: LogWriter
  let requester: Requester

  private var store: ReplicaStore { host.role.store }

  func handle(_ encoded: FeatureRequest) {
    if let refusal = host.refusal(unless: .upToDate) { return reply(.failure(refusal)) }
    do throws(CodingError) {
      switch try encoded.message.decode(as: ErasureRequest.self) {
      case .message(let topic, let offset): find(offset, of: topic)
      // Also if nothing has expired: the commands of a deleted consumer or session leave the disk only with an erasure.
      case .expired(let filter): erase(filter)
      }
    } catch { reply(.failure(.invalid("\(error)"))) }
  }

  private func find(_ offset: Offset, of topic: Topic) {
    guard offset > .zero, offset <= store.committed else { return reply(.success(.nothing)) }
    let value = topic.bytes.withUnsafeBytes { store.state.topics.retainedValue($0) }
    if let answer = removal(of: offset, in: value) { return reply(.success(answer)) }
    // The log keeps a message whose own time to live has passed, because the history of its topic leads through it.
    let start = Offset(offset.value - 1)
    let read = ReadRequest(filters: [Filter(topic)], start: .after(start), maximumBytes: 1, known: Offset(.max))
    let reader = Requester(edge: EdgeLoopID(0), ticket: .none, account: requester.account)
    var scan = LogScan(read, for: reader, position: start, committed: store.committed)
    scan.includesExpired = true
    scan.completion = { result in
      guard case .success(let page) = result else { return reply(result.map { _ in .nothing }) }
      if let answer = removal(of: offset, in: page.pieces.first) { return reply(.success(answer)) }
      erase(Filter(topic), ifExpiredFrom: offset)
    }
    host.features.read(scan)
  }

  private func removal(of offset: Offset, in records: Bytes?) -> ErasureAnswer? {
    records?.withUnsafeBytes { memory -> ErasureAnswer? in
      for record in RecordSequence(trusting: memory) where record.offset == offset {
        return ErasureAnswer(removing: record)
      }
      return nil
    }
  }

  private func erase(_ filter: Filter, ifExpiredFrom offset: Offset) {
    guard store.state.expiry.mayHaveExpired(filter, from: offset) else { return reply(.success(.nothing)) }
    erase(filter)
  }

  private func erase(_ filter: Filter) {
    writer.addCommand(.eraseExpired(filter), for: .removal) { reply($0.map { _ in .accepted }) }
  }

  private func reply(_ result: Result<ErasureAnswer, ShardError>) {
    host.send(.answer(FeatureAnswer(shard: host.shard, ticket: requester.ticket, result: result)), to: requester.edge)
  }
}
