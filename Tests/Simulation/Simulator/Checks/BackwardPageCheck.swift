internal import Core
internal import Shard
internal import ShardAPI

/// Compares each page of a history, or of the last messages, with a plain scan of the committed messages. A page must
/// return each message that is wanted, or leave it to the next page.
struct BackwardPageCheck {
  private let filters: [Filter]
  /// For each topic.
  private let count: Int
  private let earlier: BackwardProgress

  init?(_ operation: ShardRequest.Operation) {
    guard let progress = operation.progress else { return nil }
    earlier = progress
    if case .history(let history) = operation {
      (filters, count) = ([Filter(history.topic)], history.limit)
    } else if case .read(let read) = operation, case .last(let last) = read.start {
      (filters, count) = (read.filters, last)
    } else {
      return nil
    }
  }

  /// The request for an earlier page can have been sent twice.
  func isAnswered(by reply: ShardReply) -> Bool { reply.progress?.pages == earlier.pages + 1 }

  /// See `PageCheck.check`.
  func check(_ reply: ShardReply, _ state: ShardState, first: Offset, _ log: RetentionCheck) throws(CheckError) {
    guard let progress = reply.progress else { return }
    let name = "page \(progress.pages) of the last \(count) of \(filters) in shard \(reply.shard)"
    let records = Self.newestFirst(reply)
    var oldest = min(progress.before, earlier.steps.first?.offset.next ?? progress.before)
    let messages = log.messages(of: reply.shard, after: .zero, upTo: Offset(max(oldest.value, 1) - 1))
    for (offset, topic) in records {
      guard offset < oldest, matches(topic) else {
        throw CheckError("\(name) has offset \(offset) of \(topic.text), which does not belong there")
      }
      oldest = offset
    }
    // A cluster that starts from used disks has messages that `log` has never seen.
    guard let begun = byTopic(earlier, reply.shard, log), let left = byTopic(progress, reply.shard, log) else { return }
    let returned = Dictionary(grouping: records, by: \.topic)
    func wanted(_ topic: Bytes) -> Int { earlier.pages == 0 ? count : begun[topic]?.remaining ?? 0 }
    if let topic = records.first(where: { returned[$0.topic, default: []].count > wanted($0.topic) })?.topic {
      throw CheckError("\(name) has too many messages of \(topic.text)")
    }
    let offsets = Set(records.map(\.offset))
    for message in messages where !offsets.contains(message.offset) && matches(message.topic) {
      let own = returned[message.topic, default: []]
      if message.offset < own.last?.offset ?? Offset(.max), own.count == wanted(message.topic) { continue }
      if message.offset < oldest, isCutShort(reply, progress) { continue }
      if message.offset <= left[message.topic]?.offset ?? .zero { continue }
      if message.offset >= first, !message.hasTimeToLive, !message.isPart, PageCheck.isReadable(message, in: state) {
        throw CheckError("\(name) lacks offset \(message.offset) of \(message.topic.text)")
      }
    }
  }

  /// A page of last messages must say so. The edge recognises a full history by its size.
  private func isCutShort(_ reply: ShardReply, _ progress: BackwardProgress) -> Bool {
    if case .read(let read) = reply, case .success(let page) = read.result { return page.isTruncated }
    return progress.bytes >= HistoryRequest.pageBytes
  }

  private func matches(_ topic: Bytes) -> Bool { filters.contains { topic.withUnsafeBytes($0.matches) } }

  /// Nil if a step is at an unknown message. The result is for lookups only.
  private func byTopic(_ progress: BackwardProgress, _ shard: ShardID, _ log: RetentionCheck) -> [Bytes:
    BackwardProgress.Step]?
  {
    var steps: [Bytes: BackwardProgress.Step] = [:]
    for step in progress.steps.reversed() {
      guard let message = log.messages(of: shard, after: Offset(step.offset.value - 1), upTo: step.offset).first else {
        return nil
      }
      steps[message.topic] = step
    }
    return steps
  }

  private static func newestFirst(_ reply: ShardReply) -> [(offset: Offset, topic: Bytes)] {
    if case .history(let history) = reply, case .success(let found) = history.result {
      return PageCheck.records(in: found)
    }
    guard case .read(let read) = reply, case .success(let page) = read.result else { return [] }
    return PageCheck.records(in: page.pieces).reversed()
  }
}
