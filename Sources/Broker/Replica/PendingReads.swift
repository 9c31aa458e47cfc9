internal import Core
internal import Feeds
internal import Journal

/// Reads that wait for the disk. Equal reads are combined.
struct PendingReads {
  enum Operation {
    case scan(LogScan)
    /// Searches for a time. The scan starts there.
    case time(LogScan)
    case chain(TopicChainRead)
  }

  struct DiskRead {
    var plan: ReadPlan
    /// How often the log had been truncated when the read was planned. A later truncation makes it invalid.
    var cuts: UInt64
    var operations: [Operation]
  }

  // For lookups only.
  private var diskReads: [UInt64: DiskRead] = [:]
  private var byPlan: [ReadPlan: UInt64] = [:]
  private var lastTicket: UInt64 = 0
  private(set) var waitingCount = 0
  /// Where recent full pages ended. A subscriber that continues there has many messages, so following its topics back would be wasted.
  private var fullPageEnds: (newer: Set<Offset>, older: Set<Offset>) = ([], [])
  /// At this number of newer ones, the older ones are forgotten.
  private static let maximumFullPageEnds = 256

  mutating func fullPageEnded(at offset: Offset) {
    if fullPageEnds.newer.count == PendingReads.maximumFullPageEnds { fullPageEnds = ([], fullPageEnds.newer) }
    fullPageEnds.newer.insert(offset)
  }

  func isEndOfFullPage(_ offset: Offset) -> Bool {
    fullPageEnds.newer.contains(offset) || fullPageEnds.older.contains(offset)
  }

  /// Adds a read, and the operation that waits for it. Returns a ticket if the read must be made, or nil if an equal one is in progress.
  mutating func add(_ waiting: Operation?, for plan: ReadPlan, cuts: UInt64) -> ReadTicket? {
    let operations = waiting.map { [$0] } ?? []
    waitingCount += operations.count
    if let ticket = byPlan[plan], diskReads[ticket]!.cuts == cuts {
      diskReads[ticket]!.operations += operations
      return nil
    }
    let ticket = nextTicket()
    byPlan[plan] = ticket.value
    diskReads[ticket.value] = DiskRead(plan: plan, cuts: cuts, operations: operations)
    return ticket
  }

  /// A ticket for a read that is not stored here.
  mutating func nextTicket() -> ReadTicket {
    lastTicket += 1
    return ReadTicket(lastTicket)
  }

  mutating func complete(_ ticket: ReadTicket) -> DiskRead? {
    guard let flight = diskReads.removeValue(forKey: ticket.value) else { return nil }
    if byPlan[flight.plan] == ticket.value { byPlan[flight.plan] = nil }
    waitingCount -= flight.operations.count
    return flight
  }
}
