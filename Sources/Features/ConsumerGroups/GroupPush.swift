public import Core
public import ShardAPI

/// What a leader tells an edge about a consumer group.
public enum GroupPush: Sendable {
  /// Assigns the accompanying records to the edge, until the edge acknowledges them, releases them or is lost. The edge
  /// delivers each record to one member. `gap` names earlier messages that have expired, and only one edge gets it.
  /// `repeats` names the records that a worker has failed or released before.
  case assigned(GroupName, gap: ReadGap?, repeats: [RepeatedJob] = [])
  /// Messages of this edge were acknowledged with `finish`.
  case finished(GroupName, [Offset])
  /// The group was removed or reset. An edge that has members joins again.
  case ended(GroupName)
  /// The leader has accepted `GroupOperation.changeLeases` for jobs of this edge. A job whose worker has moved to
  /// another edge counts as released here.
  case leasesChanged(GroupName, [JobAttempt], LeaseChange)
  case dismissed(GroupName, worker: String)
  /// The group begins no new jobs, because this many are unfinished. One edge gets it every second, for the status.
  case limitReached(GroupName, jobs: Int)
}

/// A job that is assigned after a failed attempt, or after a release.
public struct RepeatedJob: Sendable, Equatable {
  public let job: JobAttempt
  /// The last attempt ended without a word from its worker, which the job may have crashed.
  public let isSuspect: Bool
  /// See `GroupJob.releases`.
  public let releases: Int

  public init(_ job: JobAttempt, isSuspect: Bool, releases: Int = 0) {
    self.releases = releases
    self.job = job
    self.isSuspect = isSuspect
  }
}
