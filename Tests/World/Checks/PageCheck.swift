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
    case .after, .earliest: self.request = request
    default: return nil
    }
  }

  /// `state` and `first` are those of the replica when it answers. Messages can go during a read, but none returns.
  func check(_ page: ReadReply.Page, of shard: ShardID, _ state: ShardState, first: Offset, _ log: RetentionCheck)
    throws(CheckError)
  {
    let after = if case .after(let offset) = request.start { offset } else { Offset.zero }
    var returned = page.pieces.flatMap { $0.withUnsafeBytes { RecordSequence(trusting: $0).map(\.offset) } }[...]
    let name = "the page of \(request.filters) in shard \(shard) after offset \(after)"
    for message in log.messages(of: shard, after: after, upTo: page.upTo)
    where request.filters.contains(where: { message.topic.withUnsafeBytes($0.matches) }) {
      if returned.first == message.offset {
        returned.removeFirst()
      } else if message.offset >= first, !message.hasTimeToLive, Self.isReadable(message, in: state) {
        throw CheckError("\(name) ends at \(page.upTo), but lacks offset \(message.offset) of \(message.topic.text)")
      }
    }
    if let extra = returned.first { throw CheckError("\(name) has offset \(extra), which does not belong there") }
  }

  private static func isReadable(_ message: RetentionCheck.Message, in state: ShardState) -> Bool {
    message.offset > message.topic.withUnsafeBytes(state.floor) && state.visibility.removal(of: message.offset) == nil
      && !state.visibility.isIncomplete(message.offset)
  }
}
