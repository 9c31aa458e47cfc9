import OutgoingHTTP
import Core
import Glibc
import HTTP
import Restore

/// Tells the cluster how far the backup is, and the place that the cluster is running. Each has a thread of its own, so
/// that neither a slow store nor a shard without a leader delays the other.
enum Reporter {
  /// The cluster stores only one report a minute; see `BackupRecord`.
  private static let interval = TimeSpan.seconds(5)

  static func report(to client: HTTPClient, place: String, _ progress: BackupProgress) -> Never {
    var outage = OutageLog(of: "reporting to the cluster")
    var (due, holes, wasRestorable) = (ClientClock.now, 0, false)
    while true {
      progress.wait(until: due) { ($0.confirmedUpTo != nil) != wasRestorable }
      let state = progress.current
      wasRestorable = state.confirmedUpTo != nil
      // A command that the place has not admitted is no backup of this cluster.
      guard state.lastAnswer != nil, let cluster = state.chain?.cluster else {
        due = ClientClock.now + BackupProgress.pollInterval
        continue
      }
      due = ClientClock.now + interval
      var target = "/v1/cluster/backup?cluster=\(cluster)&place=\(RequestTarget.percentEncoded(fullName(of: place)))"
      if let reached = state.confirmedUpTo { target += "&lag=\((ClientClock.now - reached).milliseconds)" }
      if state.holes > holes { target += "&hole=true" }
      do throws(ClientError) {
        let response = try client.perform(ClientRequest(.put, target))
        guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
        holes = state.holes
        progress.update { $0.heardAt = ClientClock.now }
        outage.noteSuccess()
      } catch { outage.note(error) }
    }
  }

  /// A relative path would mean nothing in the status.
  private static func fullName(of place: String) -> String {
    guard !place.hasPrefix("s3://") else {
      return "s3://" + place.dropFirst(5).split(separator: "/").joined(separator: "/")
    }
    guard !place.hasPrefix("/"), let folder = getcwd(nil, 0) else { return tidied(place) }
    defer { free(folder) }
    return tidied("\(String(cString: folder))/\(place)")
  }

  private static func tidied(_ path: String) -> String {
    "/" + path.split(separator: "/").filter { $0 != "." }.joined(separator: "/")
  }

  static func writeSignsOfLife(to store: any BackupStore, _ progress: BackupProgress) -> Never {
    var outage = OutageLog(of: "writing the file '\(LifeWatch.fileName)'")
    var due = Instant.zero
    while true {
      // The answer must be new, or a sign could appear seconds after the cluster has died.
      progress.wait(until: Instant(nanoseconds: .max)) { $0.heardAt.map { $0 >= due } == true }
      let state = progress.current
      guard let cluster = state.chain?.cluster, let heardAt = state.heardAt, ClientClock.now - heardAt < freshness
      else {
        due = ClientClock.now
        continue
      }
      // The cluster is asked once a second, so the next answer after this time comes before the interval ends.
      due = heardAt + LifeWatch.interval + .milliseconds(-500)
      let sign = LifeWatch.sign(of: cluster, random: .random(in: 0...UInt64.max))
      do throws(BackupError) {
        try store.write(LifeWatch.fileName, sign, checksum: BackupManifest.checksum(of: sign))
        outage.noteSuccess()
      } catch { outage.note(error) }
    }
  }

  private static let freshness = TimeSpan.milliseconds(500)
}

extension BackupStore {
  /// Watches the place of a continuous backup for up to `LifeWatch.duration`.
  func hasLivingOwner() throws(BackupError) -> Bool {
    var watch = LifeWatch()
    while true {
      let asked = ClientClock.now
      let sign = try read(LifeWatch.fileName)
      if let verdict = watch.note(sign, readDuring: asked...ClientClock.now) { return verdict == .alive }
      ClientClock.wait(.milliseconds(250))
    }
  }
}
