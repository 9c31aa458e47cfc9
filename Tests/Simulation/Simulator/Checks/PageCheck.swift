internal import Core
internal import Replica
internal import Shard
internal import ShardAPI

/// Compares each page that a replica returns with a plain scan of the committed messages. It knows nothing of the index by
/// topic, whose mistakes would omit messages without any error.
struct PageCheck {
  let request: ReadRequest

  /// Nil for reads that do not go forward through the log.
  init?(_ request: ReadRequest) {
    switch request.start {
    case .after, .earliest, .time: self.request = request
    default: return nil
    }
  }

  /// `state` and `first` are those of the replica when it answers. Messages can go during a read, but none returns.
  func check(_ page: ReadReply.Page, of shard: ShardID, _ state: ShardState, first: Offset, _ log: RetentionCheck)
    throws(CheckError)
  {
    let after = if case .after(let offset) = request.start { offset } else { Offset.zero }
    let name = "the page of \(request.filters) in shard \(shard) after offset \(after)"
    let records = Self.records(in: page.pieces)
    let since = if case .time(let time) = request.start { time } else { WallTime(milliseconds: .min) }
    // A cluster that starts from used disks has messages that `log` has never seen, so these are judged by themselves.
    var previous = after
    for (offset, topic) in records {
      guard previous < offset, offset <= page.upTo, matches(topic) else {
        throw CheckError("\(name) has offset \(offset) of \(topic.text), which does not belong there")
      }
      previous = offset
    }
    let returned = Set(records.map(\.offset))
    for message in log.messages(of: shard, after: after, upTo: page.upTo)
    where !returned.contains(message.offset) && matches(message.topic) && message.time >= since {
      if message.offset >= first, !message.hasTimeToLive, Self.isReadable(message, in: state) {
        throw CheckError("\(name) ends at \(page.upTo), but lacks offset \(message.offset) of \(message.topic.text)")
      }
    }
  }

  static func records(in pieces: [Bytes]) -> [(offset: Offset, topic: Bytes)] {
    pieces.flatMap { piece in
      piece.withUnsafeBytes { memory in
        RecordSequence(trusting: memory).map { (offset: $0.offset, topic: Bytes(copying: $0.topic)) }
      }
    }
  }

  private func matches(_ topic: Bytes) -> Bool { request.filters.contains { topic.withUnsafeBytes($0.matches) } }

  static func isReadable(_ message: RetentionCheck.Message, in state: ShardState) -> Bool {
    message.offset > message.topic.withUnsafeBytes(state.floor) && state.visibility.removal(of: message.offset) == nil
      && !state.visibility.isIncomplete(message.offset)
  }
}
