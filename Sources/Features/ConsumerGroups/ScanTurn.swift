/// Which of a group's scans gets the next free place at a worker.
///
/// New jobs and due retries alternate. Among new jobs, those that overtake go first, but only `Overtaking.maximumInRow`
/// of them in a row. A scan that is searching loses its place in that order until it has found a job. Otherwise, a long
/// stretch of the log without jobs would keep free workers from the jobs of the other scans.
struct ScanTurn {
  /// Why a job was assigned.
  enum Step {
    /// An edge has returned the job untried. Such a job goes first, and uses up no turn.
    case returned
    case retry
    case overtaking
    case new
  }

  private enum Side {
    case retries
    case newJobs
  }

  private struct Scans: OptionSet {
    let rawValue: UInt8

    init(rawValue: UInt8) { self.rawValue = rawValue }
    init(_ kind: GroupScan.Kind) { rawValue = 1 << kind.rawValue }
  }

  private var side = Side.retries
  private var overtakenInRow = 0
  private var searching: Scans = []

  /// The first scan in the order of this turn that `isReady`.
  func first(hasReturnedJob: Bool, where isReady: (GroupScan.Kind) -> Bool) -> GroupScan.Kind? {
    if hasReturnedJob || side == .retries, isReady(.again) { return .again }
    if overtakenInRow < Overtaking.maximumInRow, isReady(.ahead) { return .ahead }
    if isReady(.new) { return .new }
    if isReady(.ahead) { return .ahead }
    return isReady(.again) ? .again : nil
  }

  /// Whether the other scans wait for this scan's next page.
  func waits(for kind: GroupScan.Kind) -> Bool { !searching.contains(Scans(kind)) }

  /// The scan has read a page, which may have no job, or it cannot read now.
  mutating func stopWaiting(for kind: GroupScan.Kind) { searching.formUnion(Scans(kind)) }

  mutating func advance(after step: Step) {
    // The scan ahead searches in the background, and gets its place back only when it has found a job.
    searching.formIntersection(step == .overtaking ? [] : Scans(.ahead))
    switch step {
    case .returned: break
    case .retry: side = .newJobs
    case .overtaking: (side, overtakenInRow) = (.retries, overtakenInRow + 1)
    case .new: (side, overtakenInRow) = (.retries, 0)
    }
  }

  /// A page for the retries has arrived. If the page has no due job, the next one will.
  mutating func waitForRetries() { searching.subtract(Scans(.again)) }

  mutating func endOvertaking() {
    overtakenInRow = 0
    searching.subtract(Scans(.ahead))
  }
}
