internal import Core
internal import Feeds
internal import Shard

/// The entries of one append, stored until they are committed. Nobody may learn about them before.
struct PendingAppend {
  enum PendingReplies {
    /// The results for the publishers, which are valid once this is committed.
    case results(EdgeReactorID, [PublishResult])
    /// For each command of the entry, the requests that caused it.
    case commands([[CommandRequester]])
    /// Nothing to answer: the entries come from the leader, or from consensus itself.
    case noReply
    /// A request for a consumer that arrived while changes to consumers were uncommitted. The reply must include these changes.
    case lookup(ConsumerLookup)
  }

  /// The offset of the first entry.
  var first: Offset
  /// The offset that must be committed first. An append without entries stands for replies that depend on earlier appends, such as the reply to
  /// a duplicate of an uncommitted message.
  var last: Offset
  var bytes: Bytes
  /// The memory that the append uses.
  var cost: Int
  var pendingReplies: PendingReplies
}

struct ConsumerLookup {
  var name: String
  var requester: CommandRequester
}

/// The sender of a command, and the kind of reply that it expects.
/// Who receives the reply to a request.
struct Requester {
  let edge: EdgeReactorID
  let ticket: Ticket
}

struct CommandRequester {
  enum Kind {
    case consumer
    case owned
    case session
    case group
    /// Joins this group, which exists in the state once the command is committed.
    case join(GroupName)
  }

  var edge: EdgeReactorID
  var ticket: Ticket
  var kind: Kind

  init(_ requester: Requester, _ kind: Kind) {
    edge = requester.edge
    ticket = requester.ticket
    self.kind = kind
  }
}
