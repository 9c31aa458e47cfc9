internal import Core

/// Decides whether a disk has recently given one process a reason to report a failure.
///
/// An excuse that never ends would hide a replica that stays broken after its disk works again.
struct DiskExcuses {
  enum Reason {
    /// A fault has made an operation fail.
    case error
    /// An operation has failed for lack of space, with or without a fault.
    case noSpace
  }

  /// How long an excuse lasts. The slowest simulated disk needs seconds for a sync, and a failure can wait behind
  /// several of them before its replica learns of it.
  private static let lifetime = TimeSpan.seconds(60)
  /// A replica that runs takes steps far more often. A longer gap is a pause of its process or its machine.
  private static let longestStep = TimeSpan.seconds(1)

  /// The time in which the process could have noticed a failure.
  private var workingTime = TimeSpan.zero
  private var observedAt = Instant.zero
  private var latest: [Reason: (count: Int, at: TimeSpan)] = [:]

  /// Call this at each step of a replica.
  mutating func observe(_ machine: SimulatedMachine, at now: Instant) {
    if !machine.isDiskHung { workingTime = workingTime + min(now - observedAt, Self.longestStep) }
    observedAt = now
    note(machine.disk.returnedErrors.values.reduce(0, +), for: .error)
    note(machine.disk.refusedWrites + machine.disk.returnedErrors[.noSpace, default: 0], for: .noSpace)
  }

  private mutating func note(_ count: Int, for reason: Reason) {
    if count > latest[reason]?.count ?? 0 { latest[reason] = (count, workingTime) }
  }

  func holds(_ reason: Reason) -> Bool { latest[reason].map { workingTime <= $0.at + Self.lifetime } ?? false }
}
