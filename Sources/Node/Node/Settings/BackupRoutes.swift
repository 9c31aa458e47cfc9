internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import JSON
internal import Replica
internal import ShardAPI

/// Changes the cluster's `BackupRecord`.
struct BackupRoutes {
  let plan: NodePlan

  /// `PUT /v1/cluster/backup?cluster=ID&place=PLACE&lag=MILLISECONDS&hole=true&error=TEXT&ownerLives=true`. The command
  /// reports how old its backup is, and not a time, because the clock of its machine may be wrong.
  func report(_ request: Request) throws(Problem) {
    var report = BackupRecord.Report(place: "", reaches: nil)
    var cluster: ClusterID?
    try request.parameters { name, value throws(Problem) in
      switch name {
      case "cluster":
        cluster = ClusterID(value)
        guard cluster != nil else { throw Self.lackOfCluster }
      case "place": report.place = value
      case "lag":
        guard let lag = UInt64(value), lag < 1 << 40 else {
          throw Problem(.badRequest, "'lag' must be a number of milliseconds.")
        }
        report.reaches = WallTime(milliseconds: max(0, request.edge.wallTime.milliseconds - Int64(lag)))
      case "hole": report.hasNewHole = try Self.truth(of: name, value)
      case "ownerLives": report.hasMetLivingOwner = try Self.truth(of: name, value)
      case "error":
        let limit = BackupRecord.maximumErrorBytes
        guard value.utf8.count <= limit, Self.isOneLine(value) else {
          throw Problem(.badRequest, "'error' must be one line of at most \(limit) bytes.")
        }
        report.error = value
      default: throw Problem(unknownParameter: name)
      }
    }
    try Self.check(place: report.place)
    // A command that fails before it has opened its place belongs to no cluster yet, and can only report its error.
    let errorOnly = BackupRecord.Report(place: report.place, reaches: nil, error: report.error ?? "")
    guard cluster != nil || report == errorOnly else { throw Self.lackOfCluster }
    if let cluster, cluster != plan.cluster {
      throw Problem(.conflict, "This is the cluster \(plan.cluster), but the backup is of the cluster \(cluster).")
    }
    ask(.reportBackup(report), for: request) { [place = report.place] status throws(Problem) in
      guard let other = status.record?.place, other != place, status.state == .current else { return }
      throw Problem(
        .conflict,
        "The cluster already watches a continuous backup in \(other), and can watch only one. Stop one of the two commands."
      )
    }
  }

  /// `DELETE /v1/cluster/backup`.
  func end(_ request: Request) throws(Problem) {
    try request.requireNoParameters()
    request.client.recordCommand("end the continuous backup")
    ask(.endBackup, for: request) { _ in }
  }

  private static var lackOfCluster: Problem {
    Problem(.badRequest, "'cluster' must be the ID of the cluster that is backed up.")
  }

  private static func truth(of name: String, _ value: String) throws(Problem) -> Bool {
    guard let truth = Bool(value) else { throw Problem(.badRequest, "'\(name)' must be true or false.") }
    return truth
  }

  private static func isOneLine(_ text: String) -> Bool {
    !text.isEmpty && text.utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7f }
  }

  /// Everybody who may read the status sees the place.
  private static func check(place: String) throws(Problem) {
    let limit = BackupRecord.maximumPlaceBytes
    guard place.utf8.count <= limit else {
      throw Problem(.badRequest, "The place of a backup can have at most \(limit) bytes. Choose a shorter path.")
    }
    guard isOneLine(place) else {
      throw Problem(
        .badRequest, "'place' must be the folder or the S3 address of the backup, without control characters.")
    }
    let parts = place.split(separator: "/")
    guard parts.count < 2 || parts[0].last != ":" || !parts[1].contains("@") else {
      throw Problem(.badRequest, "'place' must not contain credentials.")
    }
  }

  private func ask(
    _ question: SettingsRequest, for request: Request, check: @escaping (BackupStatus) throws(Problem) -> Void
  ) {
    let proceed = request.onSuccess { [plan] (answer: SettingsAnswer) throws(Problem) in
      plan.learn(answer.settings)
      let status = BackupStatus(record: answer.settings.backup, now: request.edge.wallTime)
      try check(status)
      request.respond(json: status.write)
    }
    request.client.ask(SettingsRequest.shard, .feature(FeatureRequest(question, .forClient))) {
      (result: Result<SettingsAnswer, Problem>) in proceed(result)
    }
  }
}
