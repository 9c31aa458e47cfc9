import Client
import Configuration
import Core
import HTTP
import Linux
import Restore
import ShardAPI
import Terminal

/// Copies the new log entries of all shards to the store, once a second. `LogFollower` decides what to read and write.
///
/// A log file is created only if its name is free. So two commands cannot both continue the log, and whichever was
/// started later gives up:
///
/// ```
///   first command    log-41              finds log-42, writes log-43 at once
///   second command           log-42                                            finds log-43, and exits
/// ```
final class LogArchiver {
  /// A problem that no retry can solve.
  private struct Refusal: Error, CustomStringConvertible {
    let description: String
  }

  private static let interval = TimeSpan.seconds(1)
  /// While there is nothing to write, the store is asked this often whether another command has written.
  static let rivalInterval = TimeSpan.seconds(4)

  private let client: HTTPClient
  private let store: any BackupStore
  private let place: String
  private let progress: BackupProgress
  private let started = SystemClock.wall()
  /// Nil until the store has been read.
  private var nextNumber: UInt64?
  /// Nil while there is no chain to continue.
  private var follower: LogFollower?
  private var isLocked = false
  private var hasSignedIn = false
  /// The first file shows a second command to the first one at once, also while the cluster is idle.
  private var mustWrite = true
  private var hasWritten = false
  private var lookedForRivalAt = ClientClock.now
  /// Whether a file that had appeared in the store has cut the last pass short.
  private var wasOvertaken = false

  init(from client: HTTPClient, to store: any BackupStore, named place: String, _ progress: BackupProgress) {
    (self.client, self.store, self.place, self.progress) = (client, store, place, progress)
  }

  /// Returns after the last pass, when the command is stopping.
  func run() throws {
    var outage = OutageLog(of: "copying the log")
    while true {
      let began = ClientClock.now
      let isLast = progress.current.isStopping
      wasOvertaken = false
      do {
        try copyNewEntries(since: began, isLast: isLast)
        outage.noteSuccess()
      } catch let error as Refusal {
        throw error
      } catch ClientError.rejected(let problem) where !hasSignedIn && [401, 403].contains(problem.status) {
        throw ClientError.rejected(problem)
      } catch {
        outage.note(error)
      }
      // After a pause, a second command would have taken the next number again, and would never meet a file of this one.
      if wasOvertaken { continue }
      if isLast { return }
      progress.wait(until: began + Self.interval) { $0.isStopping || $0.checkpointWantedSince ?? began > began }
    }
  }

  private func copyNewEntries(since began: Instant, isLast: Bool) throws {
    if nextNumber == nil { try open() }
    do {
      if follower == nil { try startChain() }
      try makePass(since: began, isLast: isLast)
    } catch let hole as LogFollower.Hole {
      reportHole("\(hole)")
      try startChain()
    } catch let error as BackupError {
      // What was collected is read again when the store works, so that it cannot pile up in memory.
      follower = follower.map { LogFollower(continuing: $0.chain) }
      throw error
    }
  }

  private func makePass(since began: Instant, isLast: Bool) throws {
    guard follower != nil else { return }
    var failure: ClientError?
    follower?.beginPass()
    while let request = follower?.request, !request.isEmpty {
      var answer: BackupLogs?
      do { answer = try read(request.map { "\($0.shard):\($0.after)" }) } catch let error as ClientError {
        failure = error
      }
      guard answer == nil || answer?.cluster == follower?.chain.cluster else { return try startChain() }
      if let answer { noteAnswer(answer) }
      try follower?.add(answer)
      if follower?.isFull == true { guard try writeFile(isForced: false) else { return } }
    }
    let time = follower?.completeUpTo
    let wanted = progress.current.checkpointWantedSince.flatMap { $0 <= began ? $0 : nil }
    guard try writeFile(isForced: time != nil && (mustWrite || isLast || wanted != nil)) else { return }
    guard let time else {
      let shards = (follower?.missed ?? []).sorted().map(\.description).joined(separator: " ")
      throw failure ?? ClientError.timedOut(waitingFor: "a leader of these shards: \(shards)")
    }
    progress.update {
      $0.completeUpTo = BackupProgress.Moment(time: time, instant: began)
      if $0.checkpointWantedSince == wanted { $0.checkpointWantedSince = nil }
    }
  }

  private func noteAnswer(_ answer: BackupLogs) {
    progress.update { $0.lastAnswer = BackupProgress.Moment(time: answer.time, instant: ClientClock.now) }
  }

  private func read(_ positions: [String]) throws -> BackupLogs {
    let response = try client.perform(ClientRequest(.get, "/v1/backup/log?after=\(positions.joined(separator: ","))"))
    guard response.status != 404 else {
      throw ClientError.malformedResponse("a continuous backup needs \(FormatLevel.third.requirement)")
    }
    guard response.isSuccess else { throw ClientError.rejected(ResponseProblem(response)) }
    guard let answer = try? BackupLogs(decoding: response.body) else {
      throw ClientError.malformedResponse("it is not a part of a log")
    }
    do throws(FormatLevelError) { try answer.level.requireSupport() } catch {
      throw Refusal(description: "the cluster \(error)")
    }
    hasSignedIn = true
    return answer
  }

  // MARK: Chains

  /// Finds out where the last run has stopped.
  private func open() throws {
    do { try BackupOptions.requireUnused(store, named: place) } catch let used as BackupOptions.UsedPlace {
      throw Refusal(description: used.description)
    }
    guard try isLocked || store.lock() else { throw secondWriter }
    isLocked = true
    if try store.read(ContinuousBackup.markerName) == nil {
      _ = try store.create(ContinuousBackup.markerName, Bytes("This is a continuous backup of Tidings.\n"))
    }
    let base = try store.bases().last
    guard let last = try store.logFiles(from: base?.first ?? 0).last?.number ?? base?.first else {
      return nextNumber = 1
    }
    do {
      let chain = try readChain(endingWith: last)
      let age = max(0, min(SystemClock.wall().milliseconds - max(0, chain.time.milliseconds), 1 << 40))
      follow(LogFollower(continuing: chain))
      progress.update {
        $0.completeUpTo = .init(time: chain.time, instant: ClientClock.now + .milliseconds(-Int(age)))
        // Otherwise a command that restarts again and again while the cluster is away would show no lag.
        if let base, base.first > chain.start { $0.chainWithBase = chain.start }
      }
      Console.printNotice("tidings: continuing the backup in \(place) from \(chain.time.timestamp)")
    } catch let damage as RestoreError {
      reportHole("\(damage)")
    }
    nextNumber = last + 1
  }

  private func readChain(endingWith last: UInt64) throws -> LogChain {
    var later: [LogFile] = []
    for number in (0...last).reversed() {
      let file = try store.logFile(number)
      guard var chain = LogChain(after: file) else {
        later.append(file)
        continue
      }
      for file in later.reversed() {
        guard let longer = chain.appending(file) else {
          throw RestoreError("the file '\(LogFile.name(file.number))' does not continue the one before")
        }
        chain = longer
      }
      return chain
    }
    throw RestoreError("no log file has a checkpoint")
  }

  private func reportHole(_ reason: String) {
    let since = follower.map { " from \($0.chain.time.timestamp)" } ?? ""
    Console.show(
      warning: "the backup has a hole\(since) until a new base is complete: \(reason)",
      hint: "no moment within the hole can be restored; 'tidings backup --verify \(place)' lists those that can")
    follower = nil
    progress.update {
      $0.holes += 1
      $0.completeUpTo = nil
    }
  }

  /// Continues at the current ends of all shards. The `BaseKeeper` then writes a base.
  private func startChain() throws {
    let first = try read(["0:end"])
    try admit(first)
    noteAnswer(first)
    var ends: [Offset] = []
    while ends.count < first.shardMap.count {
      let shards = ends.count..<min(first.shardMap.count, ends.count + BackupLogs.maximumShards)
      let answer = try read(shards.map { "\($0):end" })
      guard answer.cluster == first.cluster else {
        throw BackupError("nodes of two clusters answer at \(client.server)")
      }
      for shard in shards {
        guard let log = answer.logs.first(where: { $0.shard.index == shard }), !log.isBehind else {
          throw ClientError.timedOut(waitingFor: "a leader of shard \(shard)")
        }
        ends.append(log.end)
      }
    }
    var file = LogFollower.firstFile(nextNumber ?? 1, of: first, ends: ends, writer: started)
    if try create(&file) { follow(LogChain(after: file).map(LogFollower.init)) }
  }

  /// Accepts the cluster of the backup, and one that was restored from the backup under the same name.
  private func admit(_ cluster: BackupLogs) throws {
    let chain = progress.current.chain
    let owners = try store.bases().map(\.cluster)
    // Without a base, the place has nothing to lose.
    guard let owner = owners.last, owner != cluster.cluster else { return }
    guard owners.contains(where: ([cluster.cluster] + cluster.ancestors).contains) else {
      throw Refusal(
        description: "\(place) has the backup of the cluster \(owner), but \(client.server) is the cluster "
          + "\(cluster.cluster), which was not restored from it; choose another place")
    }
    guard let chain, chain.cluster != cluster.cluster else { return }
    guard chain.clusterName == cluster.name else {
      throw Refusal(
        description:
          "\(place) has the backup of the cluster named '\(chain.clusterName)', but \(client.server) is a copy "
          + "named '\(cluster.name)'; choose another place")
    }
    if !hasWritten { try yieldToRunningCommand() }
    Console.printNotice("tidings: the cluster \(cluster.cluster) takes the place of \(chain.cluster); older files stay")
  }

  /// Throws if another command still backs up the original cluster. An empty file in the original's chain makes that
  /// command write, even if its cluster is idle.
  private func yieldToRunningCommand() throws {
    _ = try writeFile(isForced: true)
    ClientClock.wait(.milliseconds(Self.rivalInterval.milliseconds + 2 * Self.interval.milliseconds))
    _ = try adoptFiles()
  }

  private func follow(_ new: LogFollower?) {
    follower = new
    guard let chain = new?.chain else { return }
    nextNumber = chain.next
    progress.update {
      if $0.chain?.start != chain.start { $0.completeUpTo = nil }
      $0.chain = chain
    }
  }

  // MARK: Writing

  /// Writes the next file, if one is due. Returns false if the pass cannot go on.
  private func writeFile(isForced: Bool) throws -> Bool {
    guard var file = follower?.nextFile(writer: started, isForced: isForced) else {
      guard ClientClock.now - lookedForRivalAt >= Self.rivalInterval else { return true }
      let hasAdopted = try adoptFiles()
      lookedForRivalAt = ClientClock.now
      return !hasAdopted
    }
    guard try create(&file) else { return false }
    follower?.noteStored(file)
    follow(follower)
    return true
  }

  /// Returns false if another file has that number. The chain then continues after that file.
  private func create(_ file: inout LogFile) throws -> Bool {
    let content = file.encode()
    // If the file is the same, the answer was lost and the request was repeated.
    guard try store.create(LogFile.name(file.number), content) || store.read(LogFile.name(file.number)) == content
    else {
      _ = try adoptFiles()
      return false
    }
    (mustWrite, hasWritten, lookedForRivalAt) = (false, true, ClientClock.now)
    return true
  }

  /// Continues after the files that have appeared at the end of the log. Returns whether there were any.
  private func adoptFiles() throws -> Bool {
    let before = nextNumber
    while let number = nextNumber, let bytes = try store.read(LogFile.name(number)) {
      try adopt(try? LogFile(number, decoding: bytes), number)
    }
    return nextNumber != before
  }

  /// The file can be from a later command, or from an attempt of this one that has timed out.
  private func adopt(_ other: LogFile?, _ number: UInt64) throws {
    if let other, other.writer < started { throw secondWriter }
    (mustWrite, wasOvertaken) = (true, true)
    nextNumber = number + 1
    guard let other, let chain = LogChain(after: other) ?? follower?.chain.appending(other) else {
      return reportHole("the file '\(LogFile.name(number))' is damaged, or from another backup")
    }
    if other.writer != started {
      Console.show(warning: "a second command has written '\(LogFile.name(number))'", hint: "stop that command")
    }
    follow(LogFollower(continuing: chain))
  }

  private var secondWriter: Refusal {
    Refusal(
      description: "another continuous backup is writing to \(place); stop it, or choose another place")
  }
}

extension BackupStore {
  /// Throws a `RestoreError` if the file is missing or damaged, and a `BackupError` if the store fails.
  func logFile(_ number: UInt64) throws -> LogFile {
    guard let bytes = try read(LogFile.name(number)) else {
      throw RestoreError("the file '\(LogFile.name(number))' is missing")
    }
    return try LogFile(number, decoding: bytes)
  }
}
