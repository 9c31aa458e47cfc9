internal import Core
internal import JSON

/// The continuous backup, as the status and the metrics show it.
struct BackupStatus {
  enum State: String, CaseIterable {
    case current, behind
    case absent = "none"
  }

  let record: BackupRecord?
  /// The cluster's time, which the record uses too.
  let now: WallTime

  var state: State { record.map { $0.isCurrent(at: now) ? State.current : .behind } ?? .absent }

  func write(into json: inout JSONBuilder) {
    let reaches: WallTime? = if case .reaches(let time)? = record?.progress { time } else { nil }
    json.member("state", state.rawValue)
    json.member("place", orNull: record?.place)
    json.member("reaches", orNull: reaches?.timestamp)
    json.member("behindSince", orNull: state == .behind ? record?.time.timestamp : nil)
    json.member("lastHole", orNull: record?.lastHole?.timestamp)
    json.member("error", orNull: record?.error)
  }

  func writeMetrics(to writer: inout MetricsWriter) {
    for each in State.allCases {
      writer.write(
        .gauge("tidings_backup_state", "1 for the state of the continuous backup: current, behind or none."),
        each == state ? 1 : 0, ["state": each.rawValue])
    }
    writer.write(
      .gauge(
        "tidings_backup_age_seconds",
        "The age of the moment that the continuous backup is known to reach; up to 65 is normal. 0 without a backup."),
      (record?.age(at: now).milliseconds ?? 0) / 1000)
    writer.write(
      .gauge("tidings_backup_last_hole_timestamp_seconds", "When the continuous backup last got a hole; 0 if never."),
      Int((record?.lastHole?.milliseconds ?? 0) / 1000))
  }
}
