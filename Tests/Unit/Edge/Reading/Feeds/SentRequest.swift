import Core

@testable import Reading
@testable import ShardAPI

/// A request of a feed, with its ticket.
@dynamicMemberLookup struct SentRequest<Operation> {
  let ticket: Ticket
  let operation: Operation

  subscript<Value>(dynamicMember path: KeyPath<Operation, Value>) -> Value { operation[keyPath: path] }
}

extension FeedClient {
  /// The change that the feed sends to its shard next.
  mutating func nextChange() -> SentRequest<InterestChange>? {
    guard let request = change(for: EdgeLoopID(1)), case .interest(let change) = request.operation else {
      return nil
    }
    return SentRequest(ticket: request.ticket, operation: change)
  }

  mutating func acceptOrHold(_ push: FeedPush) -> Bool { acceptOrHold(push, ReadingLimits(), among: 1) }

  mutating func handleCatchUpReply(_ reply: ReadReply) -> CatchUpStep { handleCatchUpReply(reply, at: .zero) }

  /// The next read of messages that the feed has missed.
  mutating func nextRead() -> SentRequest<ReadRequest>? {
    guard let request = nextCatchUpRead(for: EdgeLoopID(1), ReadingLimits(), among: 1, at: .zero),
      case .read(let read) = request.operation
    else { return nil }
    return SentRequest(ticket: request.ticket, operation: read)
  }
}
