internal import Core
internal import FeatureKit
internal import Journal
internal import ShardAPI

/// Reads that wait for the disk. Equal reads are combined.
struct PendingDiskReads {
  enum Operation {
    case scan(LogScan)
    /// Searches for a time. The scan starts there.
    case time(LogScan)
    case chain(TopicChainRead)

    var requester: Requester {
      switch self {
      case .scan(let scan), .time(let scan): scan.requester
      case .chain(let chain): chain.requester
      }
    }

    var isCatchingUp: Bool { if case .chain = self { false } else { requester.ticket.owner != .feed } }

    var purpose: DiskReadPriority {
      switch self {
      case .scan(let scan), .time(let scan): scan.purpose
      case .chain(let chain): .interactive(chain.requester.account)
      }
    }
  }

  struct DiskRead {
    var plan: ReadPlan
    /// How often the log had been truncated when the read was planned. A later truncation makes it invalid.
    var cuts: UInt64
    var operations: [Operation]
    let since: Instant
  }

  // `diskReads` is by ticket. Dictionaries have no stable order, so sort the keys wherever the order has an effect.
  private var diskReads: [UInt64: DiskRead] = [:]
  private var byPlan: [ReadPlan: UInt64] = [:]
  /// The number of operations in all `diskReads` together.
  private(set) var waitingCount = 0
  /// Where recent full pages ended. A subscriber that continues there has many messages, and will probably ask for
  /// the next page too.
  private var fullPageEnds: (newer: Set<Offset>, older: Set<Offset>) = ([], [])
  /// When `newer` has this many offsets, it replaces `older`.
  private static let maximumFullPageEnds = 256

  func waitingCount(of account: AccountID) -> Int {
    diskReads.values.reduce(0) { $0 + $1.operations.count { $0.requester.account == account } }
  }

  var oldestWaitingSince: Instant? { diskReads.values.lazy.filter { !$0.operations.isEmpty }.map(\.since).min() }

  mutating func fullPageEnded(at offset: Offset) {
    if fullPageEnds.newer.count == PendingDiskReads.maximumFullPageEnds { fullPageEnds = ([], fullPageEnds.newer) }
    fullPageEnds.newer.insert(offset)
  }

  func isEndOfFullPage(_ offset: Offset) -> Bool {
    fullPageEnds.newer.contains(offset) || fullPageEnds.older.contains(offset)
  }

  /// Adds operations to an equal read that is in progress. Returns false if there is none.
  mutating func join(_ operations: [Operation], to plan: ReadPlan, cuts: UInt64) -> Bool {
    guard let ticket = byPlan[plan], diskReads[ticket]!.cuts == cuts else { return false }
    diskReads[ticket]!.operations += operations
    waitingCount += operations.count
    return true
  }

  mutating func add(_ read: DiskRead, _ ticket: ReadTicket) {
    byPlan[read.plan] = ticket.value
    diskReads[ticket.value] = read
    waitingCount += read.operations.count
  }

  /// Removes all operations. Their reads complete without effect.
  mutating func removeOperations() -> [Operation] {
    waitingCount = 0
    return diskReads.keys.sorted().flatMap { exchange(&diskReads[$0]!.operations, with: []) }
  }

  /// Removes the operations that were withdrawn. Returns the reads that have lost their last one.
  mutating func remove(_ withdrawn: WithdrawnReads) -> [ReadTicket] {
    var unwanted: [ReadTicket] = []
    for ticket in diskReads.keys.sorted() {
      let before = diskReads[ticket]!.operations.count
      diskReads[ticket]!.operations.removeAll { withdrawn.contains($0.requester) }
      let left = diskReads[ticket]!.operations.count
      waitingCount -= before - left
      if before > 0, left == 0 { unwanted.append(ReadTicket(ticket)) }
    }
    return unwanted
  }

  mutating func complete(_ ticket: ReadTicket) -> DiskRead? {
    guard let flight = diskReads.removeValue(forKey: ticket.value) else { return nil }
    if byPlan[flight.plan] == ticket.value { byPlan[flight.plan] = nil }
    waitingCount -= flight.operations.count
    return flight
  }
}
