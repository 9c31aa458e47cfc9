/// What a cluster knows about its continuous backup. It is part of the `ClusterSettings`, so every node has it.
///
/// The record has a time instead of a state. So it turns to "behind" by itself when the reports end, even if no shard
/// has a leader that could say so.
public struct BackupRecord: Hashable, Sendable {
  public enum Progress: Hashable, Sendable {
    /// Nothing of this cluster can be restored yet, because it is new to the place, or was just restored.
    case awaited(since: WallTime)
    /// All that was acknowledged before this time can be restored.
    case reaches(WallTime)
  }

  /// A report of the command `tidings backup --continuous`.
  public struct Report: Hashable, Sendable {
    public var place: String
    /// Nil until the command has completed a base, or has continued the log of one.
    public var reaches: WallTime?
    /// Whether the backup has got a hole since the last report.
    public var hasNewHole: Bool
    /// The error that keeps the command from working.
    public var error: String?
    /// Whether the command has found the place's owner running; see `ClusterSettings.hasMetLivingOwner`.
    public var hasMetLivingOwner = false

    public init(place: String, reaches: WallTime?, hasNewHole: Bool = false, error: String? = nil) {
      self.error = error
      self.place = place
      self.reaches = reaches
      self.hasNewHole = hasNewHole
    }
  }

  public static let maximumPlaceBytes = 1024
  public static let maximumErrorBytes = 1024
  /// The record moves on in steps of this size. Each step is an entry in the log, which the backup has to copy.
  public static let step = TimeSpan.seconds(60)
  /// A backup is behind if its record is older than this. That leaves 40 s for a late report.
  public static let longestAge = TimeSpan.seconds(100)
  /// How much the times of two nodes can differ, although both follow the cluster's clock.
  public static let clockMargin = TimeSpan.seconds(2)

  /// A folder, or `s3://BUCKET/PATH`.
  public private(set) var place: String
  public private(set) var progress: Progress
  public private(set) var lastHole: WallTime?
  /// Why the backup is behind, if its command has said so.
  public private(set) var error: String?

  public init(place: String, _ progress: Progress) {
    self.place = place
    self.progress = progress
  }

  /// The backup may lack the entries that were written after this time.
  public var time: WallTime {
    switch progress {
    case .awaited(let time), .reaches(let time): time
    }
  }

  /// A time in the future shows that the clock was set back, and says nothing about the backup.
  public func isCurrent(at now: WallTime) -> Bool {
    guard case .reaches(let time) = progress else { return false }
    return (-Self.clockMargin.milliseconds...Self.longestAge.milliseconds).contains(Self.milliseconds(time, until: now))
  }

  public func age(at now: WallTime) -> TimeSpan { .milliseconds(max(0, Self.milliseconds(time, until: now))) }

  private static func milliseconds(_ time: WallTime, until later: WallTime) -> Int {
    Int(truncatingIfNeeded: later.milliseconds &- time.milliseconds)
  }

  /// The record after a report. Most reports leave it as it is.
  ///
  /// A command with a wrong place or a wrong key must not make a good backup look broken. So an error counts only while
  /// the backup is behind. Another place takes over the record only if it is current and the recorded one is not, or if
  /// the recorded place has had nothing but errors.
  public static func after(_ report: Report, to old: BackupRecord?, at now: WallTime) -> BackupRecord {
    let reported = BackupRecord(place: report.place, report.reaches.map(Progress.reaches) ?? .awaited(since: now))
    var record = old ?? reported
    let catchesUp = reported.isCurrent(at: now) && !record.isCurrent(at: now)
    if record.place != report.place {
      let hasOnlyFailed = record.error != nil && record.progress == .awaited(since: record.time)
      guard catchesUp || hasOnlyFailed else { return record }
      record = BackupRecord(place: report.place, record.progress)
    }
    let hasMovedOn = report.reaches.map { milliseconds(record.time, until: $0) >= step.milliseconds } == true
    if catchesUp || hasMovedOn { record.progress = reported.progress }
    if report.hasNewHole { record.lastHole = now }
    record.error = record.isCurrent(at: now) ? nil : report.error
    return record
  }
}

extension BackupRecord: Coded {
  public static let blanks = [BackupRecord(place: "", .awaited(since: .blank))]

  public func coded(by c: Coder) -> BackupRecord {
    let found = (place: c.text(place, atMost: Self.maximumPlaceBytes), time: c.value(time))
    let isAwaited = c.flag(progress == .awaited(since: time))
    var record = BackupRecord(place: found.place, isAwaited ? .awaited(since: found.time) : .reaches(found.time))
    record.lastHole = c.optional(lastHole)
    record.error = c.added(1, error, blank: "") { c.text($0, atMost: Self.maximumErrorBytes) }
    return record
  }
}

extension BackupRecord.Report: Coded {
  public static let blanks = [Self(place: "", reaches: nil)]

  public func coded(by c: Coder) -> Self {
    var report = Self(
      place: c.text(place, atMost: BackupRecord.maximumPlaceBytes), reaches: c.optional(reaches),
      hasNewHole: c.flag(hasNewHole),
      error: c.optional(error, blank: "") { c.text($0, atMost: BackupRecord.maximumErrorBytes) })
    report.hasMetLivingOwner = c.flag(hasMetLivingOwner)
    return report
  }
}
