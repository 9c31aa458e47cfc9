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
      // The writer has found the same hole. Reported at a later takeover, it would look like a new one.
      if state.isSpare { holes = state.holes }
      // Copying the log comes first in the alphabet, and its error also explains the others.
      let failure = state.errors.min { $0.key < $1.key }?.value
      // A spare, or a command that the place has not admitted, is no backup of this cluster. It reports only errors.
      let cluster = state.lastAnswer == nil ? nil : state.chain?.cluster
      guard cluster != nil || failure != nil else {
        due = ClientClock.now + BackupProgress.pollInterval
        continue
      }
      due = ClientClock.now + interval
      var query = failure.map(parameter(error:)) ?? ""
      if let cluster {
        query += "&cluster=\(cluster)"
        if let reached = state.confirmedUpTo { query += "&lag=\((ClientClock.now - reached).milliseconds)" }
        if state.holes > holes { query += "&hole=true" }
      }
      do throws(ClientError) {
        try send(query, to: client, place: place)
        if cluster != nil {
          holes = state.holes
          progress.update { if $0.lastAnswer != nil { $0.heardAt = ClientClock.now } }
        }
        outage.noteSuccess()
      } catch { outage.note(error) }
    }
  }

  /// Tells the cluster why the command exits. If the place's owner is running, the command does not exit before the
  /// cluster has stored that. Otherwise its service would restart it, and a restart during an outage of the owner would
  /// take the place.
  static func report(ending: any Error, to client: HTTPClient, place: String) {
    var query = parameter(error: "\(ending)")
    var mustArrive = false
    if case .ownerLives(let cluster, _)? = (ending as? ArchiverShell.Refusal)?.cause {
      query += "&cluster=\(cluster)&ownerLives=true"
      mustArrive = true
    }
    var outage = OutageLog(of: "reporting to the cluster")
    while true {
      do throws(ClientError) { return try send(query, to: client, place: place) } catch {
        // The error that the command exits with matters more than this one.
        guard mustArrive, error.isTransient else { return }
        outage.note(error)
      }
      ClientClock.wait(.seconds(1))
    }
  }

  private static func send(_ query: String, to client: HTTPClient, place: String) throws(ClientError) {
    let target = "/v1/cluster/backup?place=\(RequestTarget.percentEncoded(fullName(of: place)))\(query)"
    let response = try client.perform(ClientRequest(.put, target))
    guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
  }

  /// The text can come from the store, so it can be long, and have several lines.
  private static func parameter(error text: String) -> String {
    let bytes = text.utf8.map { (byte: UInt8) -> UInt8 in byte < 0x20 || byte == 0x7f ? 0x20 : byte }
    // A character that is cut becomes a replacement character of 3 bytes.
    let line = String(decoding: bytes.prefix(BackupRecord.maximumErrorBytes - 3), as: UTF8.self)
    return line.isEmpty ? "" : "&error=\(RequestTarget.percentEncoded(line))"
  }

  /// A relative path would mean nothing in the status.
  private static func fullName(of place: String) -> String {
    guard !place.hasPrefix("s3://") else {
      return "s3://" + place.dropFirst(5).split(separator: "/").joined(separator: "/")
    }
    guard place.firstRange(of: "://") == nil else { return place }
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
