internal import Core
internal import Feeds

/// Reports the subscriptions of one event loop to the leader of one shard. Only one report is on its way at a time, so
/// none overtakes another.
struct CountReporter {
  typealias Confirmation = (ShardError?) -> Void

  private struct Entry {
    let subscription: CountedSubscription
    var count: UInt32 = 0
    /// Whether it is in `changed`.
    var isChanged = false
  }

  private let source: UInt64
  private var sequence: UInt64 = 0
  /// An entry without subscriptions stays until that has been reported.
  private var entries = ByteKeyTable<Entry>()
  private var changed = Queue<CountedSubscription>()
  /// How many changes there have been, and how many of them the leader has confirmed.
  private var changeCount = 0
  private var confirmedCount = 0
  private var waiting = Queue<(changeCount: Int, then: Confirmation)>()
  /// Whether the next report must begin the complete state.
  private var mustBegin = true
  /// While the complete state is being reported: the entries below this index are still missing. A removal only moves
  /// the last entry down.
  private var unreported: Int?
  private var isHeartbeatDue = false
  /// The report on its way, and what the leader knows once it has accepted it.
  private var pending: (ticket: Ticket, confirmedCount: Int)?
  /// Set by a failure. The owner clears it after a pause.
  var isPaused = false

  init(source: UInt64) { self.source = source }

  /// Whether the leader should know anything from this event loop, or may still know something.
  var isActive: Bool { !entries.isEmpty || confirmedCount < changeCount }
  var hasReport: Bool {
    pending == nil && !isPaused && isActive && (mustBegin || unreported != nil || !changed.isEmpty || isHeartbeatDue)
  }

  func isWaiting(for ticket: Ticket) -> Bool { pending?.ticket == ticket }

  mutating func change(_ subscription: CountedSubscription, by difference: Int) {
    // Without heartbeats, the leader has forgotten this event loop, or soon will.
    if !isActive { restart() }
    let index = subscription.name.withUnsafeBytes {
      entries.insert($0, scope: subscription.scope, default: Entry(subscription: subscription)).index
    }
    entries[at: index].count = UInt32(clamping: Int(entries[at: index].count) + difference)
    guard !entries[at: index].isChanged else { return }
    entries[at: index].isChanged = true
    changed.append(subscription)
    changeCount += 1
  }

  /// Keeps `then` until the leader has all changes so far. Returns false if it has them already.
  mutating func awaitConfirmation(_ then: @escaping Confirmation) -> Bool {
    guard confirmedCount < changeCount else { return false }
    waiting.append((changeCount, then))
    return true
  }

  /// A heartbeat keeps the subscriptions at the leader, and finds out if it has lost them.
  mutating func scheduleHeartbeat() { isHeartbeatDue = true }

  /// The leader has lost the subscriptions, or there is another one.
  mutating func restart() {
    mustBegin = true
    pending = nil
  }

  /// Call it only if `hasReport`.
  mutating func makeReport(_ ticket: Ticket) -> CountReport {
    sequence += 1
    var report = CountReport(source: source, sequence: sequence, begins: mustBegin)
    if mustBegin { unreported = entries.count }
    mustBegin = false
    isHeartbeatDue = false
    var bytes = 0
    func append(_ entry: Entry) {
      report.entries.append((entry.subscription, entry.count))
      bytes += entry.subscription.name.count
    }
    // Changes get half of a report at most, so that they cannot keep the complete state from ever being reported.
    while !changed.isEmpty, report.entries.count < CountLimits.messageNames / 2, bytes < CountLimits.messageBytes / 2 {
      let subscription = changed.removeFirst()
      subscription.name.withUnsafeBytes { name in
        guard let index = entries.index(of: name, scope: subscription.scope) else {
          preconditionFailure("a changed entry stays")
        }
        entries[at: index].isChanged = false
        append(entries[at: index])
        if entries[at: index].count == 0 { entries.remove(name, scope: subscription.scope) }
      }
    }
    if var index = unreported.map({ min($0, entries.count) }) {
      while index > 0, report.entries.count < CountLimits.messageNames, bytes < CountLimits.messageBytes {
        index -= 1
        append(entries[at: index])
      }
      unreported = index > 0 ? index : nil
      report.completes = index == 0
    }
    pending = (ticket, unreported == nil ? changeCount - changed.count : confirmedCount)
    return report
  }

  /// Handles the answer to the report on its way. Returns the confirmations that are due, and their argument.
  mutating func handle(_ result: Result<CountAnswer, ShardError>) -> (due: [Confirmation], error: ShardError?) {
    var failure: ShardError?
    switch result {
    case .success(.receipt(isAccepted: true)):
      confirmedCount = pending?.confirmedCount ?? confirmedCount
      pending = nil
    case .success(.receipt(isAccepted: false)): restart()
    case .success: failure = .unknownOutcome
    case .failure(let error): failure = error
    }
    if failure != nil {
      restart()
      isPaused = true
    }
    var due: [Confirmation] = []
    while let first = waiting.first, failure != nil || first.changeCount <= confirmedCount {
      due.append(waiting.removeFirst().then)
    }
    return (due, failure)
  }
}
