internal import Clocks
internal import Core
internal import Hosting

/// Keeps the node's time, on its first reactor. It checks the system clock, and informs all reactors when the offset changes.
struct Timekeeper {
  private(set) var clock: NodeClock
  private var last: (offset: Int64, isUsable: Bool)?

  init(_ machine: any Machine) {
    clock = NodeClock(system: machine.systemTime(), at: machine.monotonicTime(), suspendedTime: machine.suspendedTime())
  }

  /// Call this once a second, and when a link to another broker opens. `onChange` receives each new offset, and whether it can be used.
  mutating func compare(
    with peers: [NodeClock.Peer], brokers: Int, isBroker: Bool, of plan: NodePlan, onChange: (Int64, Bool) -> Void
  ) {
    let machine = plan.machine
    let before = (trouble: clock.finding, offset: clock.offset, wasSettled: clock.isSettled)
    clock.compare(
      system: machine.systemTime(), at: machine.monotonicTime(), slept: machine.suspendedTime(), peers: peers, brokers: brokers, isBroker: isBroker)
    let current = (offset: clock.offset, isUsable: clock.isUsable)
    if last == nil || last! != current {
      last = current
      onChange(clock.offset, clock.isUsable)
    }
    let name = plan.configuration.name
    let isAlone = brokers == 1 && isBroker
    let moved = clock.offset - before.offset
    if before.wasSettled, abs(moved) > NodeClock.tolerance {
      plan.log.warning(
        "clock",
        "The time of \(name) has changed by \(moved / 1000) s, because \(isAlone ? "its system clock" : "most brokers' clocks") jumped."
          + " Make sure that \(isAlone ? "this clock is" : "these clocks are") correct.", ["milliseconds": LogValue(moved)])
    }
    let trouble = clock.finding.message(on: name, isAlone: isAlone)
    plan.sharedState.setClock(problem: trouble, isSettled: clock.isSettled)
    guard clock.finding.kind != before.trouble.kind else { return }
    if let trouble { plan.log.error("clock", trouble) } else { plan.log.info("clock", "The clock of \(name) is correct again.") }
    plan.sharedState.statusChanged()
  }
}

extension NodeClock.Finding {
  /// The kind of problem, regardless of its size. Each kind is logged once.
  fileprivate var kind: Int {
    switch self {
    case .agrees: 0
    case .isOff: 1
    case .differs: 2
    case .jumped: 3
    }
  }
}
