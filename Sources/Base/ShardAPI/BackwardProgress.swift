public import Core

/// The continuation state of a read that goes backwards: a history, or the last N messages. Such a read may have to
/// skip any number of expired messages, so it can take many pages. Each reply carries this state, and the router sends
/// it back to get the next page. The broker stores nothing in between, so another replica can continue the read.
public struct BackwardProgress: Sendable, Equatable {
  /// The next record of one topic, and how many of its messages are still wanted.
  public struct Step: Sendable, Equatable {
    public let offset: Offset
    public let remaining: Int

    public init(offset: Offset, remaining: Int) {
      self.offset = offset
      self.remaining = remaining
    }
  }

  /// The number of pages so far. A request can be sent twice, so the router accepts only a reply whose `pages` is one
  /// more than in its current request.
  public var pages: UInt32 = 0
  /// The number and the total size of the records that these pages have returned.
  public var records = 0
  public var bytes = 0
  /// Only messages before this offset are wanted.
  public var before = Offset.zero
  /// Empty before the first page, and after the last one.
  public var steps: [Step] = []

  public init() {}
}

extension ShardRequest.Operation {
  /// Nil unless the operation reads backwards. Setting it has no effect on other operations.
  public var progress: BackwardProgress? {
    get {
      switch self {
      case .read(let read): read.progress
      case .history(let history): history.progress
      default: nil
      }
    }
    set {
      if case .read(var read) = self, case .last = read.start {
        read.progress = newValue
        self = .read(read)
      } else if case .history(var history) = self {
        history.progress = newValue
        self = .history(history)
      }
    }
  }
}

extension ShardReply {
  /// Nil unless this is one page of a backward read.
  public var progress: BackwardProgress? {
    switch self {
    case .read(let reply): reply.progress
    case .history(let reply): reply.progress
    default: nil
    }
  }
}
