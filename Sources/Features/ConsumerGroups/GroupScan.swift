internal import Core
internal import ShardAPI

/// One of the three places at which the leader reads the log for a group. Each holds one page at most.
struct GroupScan {
  enum Kind: UInt8, CaseIterable {
    /// Fetches the jobs that are due again, so that these need not stay in memory.
    case again
    /// See `Overtaking`.
    case ahead
    /// Finds new jobs, in the order of the log.
    case new
  }

  struct Message {
    let offset: Offset
    let publisher: UInt64?
    let record: Bytes
  }

  /// The result of a read.
  struct Page {
    /// The messages that match the group's filter, after the start of the read and up to `end`.
    var messages: [Message]
    var end: Offset

    func contains(_ offset: Offset) -> Bool {
      let index = messages.lowerBound { $0.offset < offset }
      return index < messages.count && messages[index].offset == offset
    }
  }

  private enum State {
    case idle
    case reading
    /// The message at the index is the next one.
    case holding(Page, next: Int)
  }

  private var state = State.idle
  /// The size of the last page. The same amount is reserved while the next page is being read.
  var pageBytes = 0

  var isIdle: Bool { if case .idle = state { true } else { false } }
  var first: Message? { if case .holding(let page, let next) = state { page.messages[next] } else { nil } }
  var heldBytes: Int { isIdle ? 0 : pageBytes }

  mutating func beginRead() {
    precondition(isIdle, "the scan has a page, or waits for one")
    state = .reading
  }

  /// The page is nil if the read has failed, or if there is no memory for the page.
  mutating func finishRead(_ page: Page?) {
    guard case .reading = state else { preconditionFailure("the scan has not asked for a page") }
    state = page.flatMap { $0.messages.isEmpty ? nil : .holding($0, next: 0) } ?? .idle
  }

  /// Returns the end of the page if that was its last message.
  @discardableResult mutating func removeFirst() -> Offset? {
    guard case .holding(let page, let next) = state else { preconditionFailure("the scan has no page") }
    state = next + 1 < page.messages.count ? .holding(page, next: next + 1) : .idle
    return isIdle ? page.end : nil
  }

  /// The rest of the page is read again when it is needed.
  mutating func dropPage() { if case .holding = state { state = .idle } }
}
