internal import Clocks
internal import Core
internal import EdgeKit

/// What the edge does once a second.
extension EdgeLoop {
  static let maintenanceInterval = TimeSpan.seconds(1)

  func scheduleMaintenance() {
    schedule(TimerKey(PollToken(kind: Self.maintenanceTimer).rawValue), after: Self.maintenanceInterval)
  }

  func runMaintenance() {
    access.noticeChangeOfTime()
    visitDueSlots()
    reading.runMaintenance()
    closeStalled()
    for connection in reading.halfClosed.removeReading({ connections[$0] }) { close(connection) }
    outputs.freeUnused()
    storedCursors.acknowledgeAll()
    access.runMaintenance()
    refusals.reportDue(at: now, nodeServices.report)
    for run in registry.everySecond { run() }
    scheduleMaintenance()
  }

  // MARK: Visiting the clients that are due

  /// The slots of connections and audiences have the same numbers, so that one job visits both.
  var allSlots: Range<Int> { 0..<max(connections.slotCount, fanout.audiences.count) }
  var usedSlotCount: Int { max(connections.count, fanout.audienceCount) }

  /// Credentials expire during a pause of the node, but the maintenance timer stops. Without this call, clients with
  /// expired credentials would have up to a second to catch up on everything that was published during the pause.
  func visitIfOverdue() {
    if now - visitedAt > .seconds(2) { visitDueSlots() }
  }

  private func visitDueSlots() {
    visitedAt = now
    var gauges = ClientGauges()
    jobs.forEach(visits.removeDue(at: now)) { [unowned self] slot in
      if slot < connections.slotCount, let connection = connections[slot: slot] {
        access.checkExpiry(of: connection)
        connection.checkSignInTime()
      }
      if measure(slot, into: &gauges) { visits.request(slot) }
      if slot < fanout.audiences.count, let audience = fanout.audiences[slot] { reading.maintain(audience) }
    } then: { [unowned self] in
      lastGauges = gauges
    }
  }
}
