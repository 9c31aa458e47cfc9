import OutgoingHTTP
import Configuration
import Core
import HTTP
import Linux
import Restore
import ShardAPI
import Terminal

/// Makes the requests that the `LogArchiver` asks for, and shows its notices.
final class ArchiverShell {
  /// A problem that no retry can solve.
  struct Refusal: Error, CustomStringConvertible {
    let description: String
    var cause: PlaceRefusal?
  }

  private let client: HTTPClient
  private let store: any BackupStore
  private let place: String
  private let progress: BackupProgress
  private var outage: OutageLog
  private var hasSignedIn = false
  private var hasOpened = false
  /// The wish for a checkpoint that the present round fulfils.
  private var wantedCheckpoint: Instant?

  init(from client: HTTPClient, to store: any BackupStore, named place: String, _ progress: BackupProgress) {
    (self.client, self.store, self.place, self.progress) = (client, store, place, progress)
    outage = OutageLog(of: "copying the log", reportingTo: progress)
  }

  /// Returns after the last pass, when the command is stopping.
  func run(isForced: Bool) throws {
    var archiver = LogArchiver(writer: UInt64.random(in: 0...UInt64.max), isForced: isForced)
    var action = LogArchiver.Action.wait(until: ClientClock.now)
    do {
      while let event = try perform(action) {
        action = try archiver.handle(event, at: ClientClock.now)
        progress.update { $0.follow(archiver.chain) }
        for notice in archiver.takeNotices() { show(notice) }
      }
    } catch let refusal as PlaceRefusal {
      throw Refusal(description: refusal.explanation(in: place, server: "\(client.server)"), cause: refusal)
    }
  }

  /// Returns nil when the archiver has stopped.
  private func perform(_ action: LogArchiver.Action) throws -> LogArchiver.Event? {
    do {
      switch action {
      case .ask(let logs): return .answered(try ask(logs.map { "\($0.shard):\($0.after.map { "\($0)" } ?? "end")" }))
      case .survey(let first): return .surveyed(try survey(logsFrom: first))
      case .read(let name): return .read(try store.read(name))
      case .write(let name, let content, mayReplace: false): return .written(try store.create(name, content))
      case .write(let name, let content, mayReplace: true):
        try store.write(name, content, checksum: BackupManifest.checksum(of: content))
        return .written(true)
      case .tryOverwriting:
        return .triedOverwriting(
          wasRefused: try store.refusesOverwriting(ContinuousBackup.markerName, ContinuousBackup.marker))
      case .wait(let deadline): return wait(until: deadline)
      case .stop: return nil
      }
    } catch ClientError.rejected(let problem) where !hasSignedIn && [401, 403].contains(problem.status) {
      throw ClientError.rejected(problem)
    } catch let error where error is ClientError || error is BackupError {
      return .failed("\(error)")
    }
  }

  private func wait(until deadline: Instant) -> LogArchiver.Event {
    progress.wait(until: deadline) {
      $0.isStopping || ($0.checkpointWantedSince ?? wantedCheckpoint) != wantedCheckpoint
    }
    let state = progress.current
    wantedCheckpoint = state.checkpointWantedSince
    return .woke(isStopping: state.isStopping, wantsCheckpoint: wantedCheckpoint != nil)
  }

  private func ask(_ positions: [String]) throws -> BackupLogs {
    let answer = try client.backupLogs(after: positions)
    do throws(FormatLevelError) { try answer.level.requireSupport() } catch {
      throw Refusal(description: "the cluster \(error)")
    }
    hasSignedIn = true
    return answer
  }

  private func survey(logsFrom first: UInt64?) throws -> LogArchiver.Survey {
    let isMarked = try store.read(ContinuousBackup.markerName) != nil
    guard isMarked || !hasOpened else { throw ContinuousBackup.vanishing(of: place) }
    if !hasOpened {
      do { try BackupOptions.requireUnused(store, named: place) } catch let used as BackupOptions.UsedPlace {
        throw Refusal(description: used.description)
      }
    }
    let lock = try store.lock()
    if !isMarked, lock != .foreign { _ = try store.create(ContinuousBackup.markerName, ContinuousBackup.marker) }
    hasOpened = isMarked || lock != .foreign
    let bases = try store.bases()
    let lastLog = try store.logFiles(from: first ?? bases.last?.first ?? 0).last?.number
    return LogArchiver.Survey(
      owner: try store.read(PlaceOwner.fileName), signOfLife: try store.read(LifeWatch.fileName), bases: bases,
      lastLog: lastLog, lock: lock)
  }

  // MARK: What the operator sees

  private func show(_ notice: LogArchiver.Notice) {
    switch notice {
    case .opened(nil, _): Console.printNotice("tidings: \(place) has no backup yet; starting a new one")
    case .opened(let chain?, let hasBase):
      let age = max(0, min(SystemClock.wall().milliseconds - max(0, chain.time.milliseconds), 1 << 40))
      progress.update {
        $0.completeUpTo = .init(time: chain.time, instant: ClientClock.now + .milliseconds(-Int(age)), isEstimate: true)
        // Otherwise a command that restarts again and again while the cluster is away would show no lag.
        if hasBase { $0.chainWithBase = chain.start }
      }
      Console.printNotice("tidings: the backup in \(place) ends at \(chain.time.timestamp)")
    case .answered(let time, let level):
      let now = ClientClock.now
      progress.update { ($0.lastAnswer, $0.heardAt, $0.level) = (.init(time: time, instant: now), now, level) }
    case .complete(let time, let instant):
      progress.update {
        $0.completeUpTo = .init(time: time, instant: instant)
        if $0.checkpointWantedSince == wantedCheckpoint { $0.checkpointWantedSince = nil }
      }
      outage.noteSuccess()
    case .hole(let reason):
      // Without an answer, the chain can be that of another cluster.
      let state = progress.current
      let since = state.lastAnswer == nil ? "" : state.chain.map { " from \($0.time.timestamp)" } ?? ""
      Console.show(
        warning: "the backup has a hole\(since) until a new base is complete: \(reason)",
        hint: "no moment within the hole can be restored; 'tidings backup --verify \(place)' lists those that can")
      progress.update { ($0.holes, $0.completeUpTo) = ($0.holes + 1, nil) }
    case .watches(let owner):
      progress.update { $0.errors = [:] }
      Console.printNotice(
        "tidings: watching \(place) for \(LifeWatch.duration.text), to make sure that the cluster \(owner) has stopped")
    case .tookOver(let former):
      Console.printNotice("tidings: this cluster takes over \(place) from the cluster \(former); older files stay")
    case .waitsAsSpare:
      if !progress.current.isSpare {
        Console.printNotice("tidings: another command is writing to \(place); this one waits as a spare")
      }
      outage.noteSuccess()
      progress.update { $0.becomeSpare() }
    case .writes:
      if progress.current.isSpare { Console.printNotice("tidings: the other command has stopped; this one continues") }
      progress.update { ($0.isSpare, $0.writingSince, $0.errors) = (false, ClientClock.now, [:]) }
    case .failed(let reason): outage.note(BackupError(reason))
    }
  }
}

extension HTTPClient {
  func backupLogs(after positions: [String]) throws(ClientError) -> BackupLogs {
    let response = try perform(ClientRequest(.get, "/v1/backup/log?after=\(positions.joined(separator: ","))"))
    guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
    guard let answer = try? BackupLogs(decoding: response.body) else {
      throw .malformedResponse("it is not a part of a log")
    }
    return answer
  }
}

extension PlaceRefusal {
  func explanation(in place: String, server: String) -> String {
    switch self {
    case .notSuccessor(let cluster, let owner):
      "\(place) has the backup of the cluster \(owner), but \(server) is the cluster \(cluster), which does not "
        + "replace it. Only a cluster that was restored with --replace continues a backup; give a copy or a new cluster "
        + "another place"
    case .replaced(let cluster, let owner):
      "\(place) has been taken over by the cluster \(owner), but \(server) is the cluster \(cluster). Point --url "
        + "at the new owner, or choose another place. If the takeover was a mistake, run "
        + "'tidings backup --give-back \(cluster) \(place)'"
    case .ownerLives(let cluster, let owner):
      "\(place) has the backup of the cluster \(owner), which was still running after the restore, so the cluster "
        + "\(cluster) does not take it over. For a rehearsal, restore with --copy and choose another place. To take the "
        + "place all the same, run 'tidings backup --force \(place)'"
    case .damagedOwner:
      "the file '\(PlaceOwner.fileName)' in \(place) is damaged, so it is unknown which cluster may write there. Delete "
        + "that file and start again: the place then belongs to the cluster that has written to it last"
    case .storeOverwrites:
      "another continuous backup is writing to \(place), and this one cannot wait as a spare: the store does not support "
        + "If-None-Match, so the two could overwrite each other's files. Run only one command, or choose another store"
    }
  }
}
