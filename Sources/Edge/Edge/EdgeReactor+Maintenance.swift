internal import Clocks
internal import Core
internal import EdgeKit

/// What the edge does once a second.
extension EdgeReactor {
  static let maintenanceInterval = TimeSpan.seconds(1)
  /// A longer time without maintenance was a pause of the process.
  static let shortestPause = TimeSpan.seconds(2)
  /// The timers of the kind `maintenanceTimer`.
  private static let everySecond = SlotKey(index: 0, generation: 0)
  private static let nextSweepStep = SlotKey(index: 1, generation: 0)
  static let nextRulesStep = SlotKey(index: 2, generation: 0)

  func scheduleMaintenance() {
    lastMaintenanceAt = now
    schedule(maintenance: Self.everySecond, after: Self.maintenanceInterval)
  }

  func schedule(maintenance timer: SlotKey, after span: TimeSpan) {
    _ = host.schedule(TimerKey(PollToken(kind: Self.maintenanceTimer, timer).rawValue), at: now + span)
  }

  func maintenanceTimerFired(_ timer: SlotKey) {
    switch timer {
    case Self.everySecond: runMaintenance()
    case Self.nextRulesStep: access.continueApplyingRules()
    default: continueSweep()
    }
  }

  private func runMaintenance() {
    access.noticeChangeOfTime()
    beginSweep()
    reading.runMaintenance()
    closeStalled()
    outputs.freeUnused()
    storedCursors.acknowledgeAll()
    access.runMaintenance()
    refusals.reportDue(at: now, nodeServices.report)
    for run in registry.everySecond { run() }
    scheduleMaintenance()
  }

  // MARK: Visiting the clients that are due

  /// The slots of connections and audiences have the same numbers, so that one sweep visits both.
  var allSlots: Range<Int> { 0..<max(connections.slotCount, fanout.audiences.count) }
  var usedSlotCount: Int { max(connections.count, fanout.audienceCount) }

  private func beginSweep() {
    // If the turns are so long that the last sweep is not finished, heartbeats must not wait any longer. Its timer then
    // serves the new sweep.
    let isLate = !sweep.isFinished
    if isLate { visit(sweep.removeAll()) }
    dueSlots = visits.removeDue(at: now)
    sweep = Sweep(dueSlots.indices, used: dueSlots.count)
    if !isLate { continueSweep() }
  }

  private func continueSweep() {
    visit(sweep.removeStep())
    if !sweep.isFinished { schedule(maintenance: Self.nextSweepStep, after: Sweep.pause) }
  }

  private func visit(_ step: Range<Int>) {
    for slot in dueSlots[step] {
      if slot < connections.slotCount, let connection = connections[slot: slot] {
        access.checkExpiry(of: connection)
        connection.checkSignInTime()
      }
      if measure(slot, into: &sweptGauges) { visits.request(slot) }
      if slot < fanout.audiences.count, let audience = fanout.audiences[slot] { reading.maintain(audience) }
    }
    if sweep.isFinished {
      lastGauges = exchange(&sweptGauges, with: ClientGauges())
      dueSlots = []
    }
  }
}
