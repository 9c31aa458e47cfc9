import OutgoingHTTP
import Configuration
import Core
import Hosting
import Linux
import Restore
import Synchronization
import Terminal

/// `tidings backup --continuous`. The log and the bases have a thread each, so a large base does not delay the log.
///
/// ```
///   cluster ──▶ LogArchiver ──▶ log-000000000041, log-000000000042, …          about one a second
///      └──────▶ BaseKeeper ───▶ base-000000000041-…, manifest-000000000041-…   and removes what is too old
///      ◀─────── Reporter ─────▶ alive                                           every few seconds
/// ```
enum ContinuousBackup {
  /// The name of the file that marks a location as a continuous backup, for plain backups and restores to check.
  static let markerName = "continuous"
  static var marker: Bytes { Bytes("This is a continuous backup of Tidings.\n") }
  /// How long the last log file may take after a stop signal. Entries that are not written by then remain in the
  /// cluster.
  private static let patience = TimeSpan.seconds(8)

  /// The marker is gone. Writing on could fill the disk below a mount point, in a place where nobody looks for a backup.
  static func vanishing(of place: String) -> BackupError {
    BackupError(
      "\(place) has vanished, because its file '\(markerName)' is gone. If it was unmounted, mount it again, and the "
        + "backup continues. To start a new backup there, restart this command")
  }

  static func run(_ arguments: Arguments) throws -> Int32 {
    let keep = try arguments.duration("keep", in: TimeSpan.seconds(5)...TimeSpan.seconds(3650 * 24 * 3600))
    let schedule = BaseSchedule(keep: keep ?? .seconds(7 * 24 * 3600))
    let node = try NodeConnection(arguments)
    let timeout = try BackupOptions.timeout(arguments)
    do { _ = try BackupOptions.store(arguments) } catch {
      if let place = arguments.operands.first, !place.isEmpty {
        Reporter.report(ending: error, to: BackupOptions.client(of: node, timeout: timeout), place: place)
      }
      throw error
    }
    let signals = try SignalSource.open()
    let progress = BackupProgress()
    if let address = arguments.text("metrics") { try BackupMetrics.serve(progress, at: address) }

    // Connections are not thread-safe, so each thread opens its own client and store.
    func start(_ name: String, _ body: @escaping @Sendable (HTTPClient, any BackupStore) throws -> Void) throws {
      try POSIXThread.start(named: name) {
        let result = Result {
          let store = CountingStore(store: try BackupOptions.store(arguments, isContinuous: true), progress: progress)
          try body(BackupOptions.client(of: node, timeout: timeout), store)
        }
        progress.update { $0.ending = $0.ending ?? result }
      }.detach()
    }
    let (place, isForced) = (arguments.operands[0], arguments.has("force"))
    try start("log") { client, store in
      do { try ArchiverShell(from: client, to: store, named: place, progress).run(isForced: isForced) } catch {
        progress.update { $0.becomeSpare() }
        if !(error is ClientError) { Reporter.report(ending: error, to: client, place: place) }
        throw error
      }
    }
    try start("report") { client, _ in Reporter.report(to: client, place: place, progress) }
    try start("alive") { _, store in Reporter.writeSignsOfLife(to: store, progress) }
    try start("bases") { BaseKeeper(from: $0, to: $1, schedule, timeout: timeout, progress).run() }

    var deadline: Instant?
    while deadline.map({ ClientClock.now < $0 }) ?? true {
      if let ending = progress.current.ending {
        try ending.get()
        break
      }
      if let signal = signals.next(within: .milliseconds(100)), signal != .hangup {
        progress.update { $0.isStopping = true }
        deadline = deadline ?? ClientClock.now + patience
      }
    }
    guard !progress.current.isSpare else { return ExitCode.ok }
    let reach = progress.current.restorableUpTo.map { "the backup reaches up to \($0.time.timestamp)" }
    Console.printNotice("tidings: stopped; \(reach ?? "this run has not completed a base")")
    return ExitCode.ok
  }
}

/// What the threads of a continuous backup tell each other.
final class BackupProgress: Sendable {
  /// One moment by the cluster's clock, which the files use, and by the clock of this process.
  struct Moment {
    let time: WallTime
    let instant: Instant
    /// Whether only the metrics may use it: it rests on the clock of this machine, or is of an earlier cluster.
    var isEstimate = false
  }

  struct State {
    /// The chain of log files in the store.
    var chain: LogChain?
    /// When the cluster last answered. Answers from a cluster that this backup does not belong to are not counted.
    var lastAnswer: Moment?
    /// When that cluster last answered any request.
    var heardAt: Instant?
    /// The cluster's format level in that answer.
    var level = FormatLevel.baseline
    /// The store has all entries of the chain from before this moment.
    var completeUpTo: Moment?
    /// `LogChain.start` of the newest base. Without a base, a chain restores nothing.
    var chainWithBase: UInt64?
    /// The last value of `completeUpTo` while the chain had a base.
    fileprivate(set) var restorableUpTo: Moment?
    /// Asks for a checkpoint from a pass that begins later. The `ArchiverShell` clears it when the store has that file.
    var checkpointWantedSince: Instant?
    var isSpare = false
    /// When this command last began to write.
    var writingSince = Instant.zero
    /// The last error of each activity that is failing.
    var errors: [String: String] = [:]
    var isStopping = false
    var ending: Result<Void, any Error>?
    var writes = 0
    var writtenBytes = 0
    var holes = 0

    /// What the cluster is told.
    var confirmedUpTo: Instant? { restorableUpTo.flatMap { $0.isEstimate ? nil : $0.instant } }

    /// Ends the reports, the signs of life and the bases, until the cluster answers the `LogArchiver` again.
    mutating func becomeSpare() {
      (lastAnswer, heardAt, completeUpTo, checkpointWantedSince, errors) = (nil, nil, nil, nil, [:])
      restorableUpTo?.isEstimate = true
      isSpare = true
    }

    mutating func follow(_ newest: LogChain?) {
      guard let newest else { return }
      if chain?.start != newest.start { completeUpTo = nil }
      // A successor must not report the backup of its predecessor as its own.
      if chain?.cluster != newest.cluster {
        (lastAnswer, heardAt) = (nil, nil)
        restorableUpTo?.isEstimate = true
      }
      chain = newest
    }
  }

  /// How often a waiting thread looks at the state.
  static let pollInterval = TimeSpan.milliseconds(50)

  private let started = ClientClock.now
  private let state = Mutex(State())

  var current: State { state.withLock { $0 } }
  var lag: TimeSpan { ClientClock.now - (current.restorableUpTo?.instant ?? started) }

  func update(_ change: (inout State) -> Void) {
    state.withLock { state in
      change(&state)
      if let moment = state.completeUpTo, state.chain?.start == state.chainWithBase { state.restorableUpTo = moment }
    }
  }

  /// Returns when the time has passed, or earlier when the condition holds.
  func wait(until deadline: Instant, orFor condition: (State) -> Bool) {
    while ClientClock.now < deadline, !condition(current) {
      ClientClock.wait(min(Self.pollInterval, deadline - ClientClock.now))
    }
  }
}

/// Logs a problem when it begins and when it ends, and not at every retry.
struct OutageLog {
  let activity: String
  private let progress: BackupProgress?
  private var shown: String?

  /// With `progress`, the cluster's status shows the problem too.
  init(of activity: String, reportingTo progress: BackupProgress? = nil) {
    (self.activity, self.progress) = (activity, progress)
  }

  mutating func note(_ error: any Error) {
    let text = "\(error)"
    if text != shown { Console.printNotice("tidings: \(activity) has failed, and is retried: \(text)") }
    shown = text
    progress?.update { [activity] in $0.errors[activity] = text }
  }

  mutating func noteSuccess() {
    guard shown.take() != nil else { return }
    Console.printNotice("tidings: \(activity) works again")
    progress?.update { [activity] in $0.errors[activity] = nil }
  }
}

/// Counts the writes for the metrics.
private struct CountingStore: BackupStore {
  let store: any BackupStore
  let progress: BackupProgress

  func read(_ name: String) throws(BackupError) -> Bytes? { try store.read(name) }
  func remove(_ name: String) throws(BackupError) { try store.remove(name) }
  func lock() throws(BackupError) -> LogArchiver.Lock { try store.lock() }

  func refusesOverwriting(_ name: String, _ content: Bytes) throws(BackupError) -> Bool {
    try store.refusesOverwriting(name, content)
  }

  func list(_ prefix: String, after: String, before: String?) throws(BackupError) -> [StoredFile] {
    try store.list(prefix, after: after, before: before)
  }

  func write(_ name: String, _ content: Bytes, checksum: String) throws(BackupError) {
    try store.write(name, content, checksum: checksum)
    count(content)
  }

  func create(_ name: String, _ content: Bytes) throws(BackupError) -> Bool {
    guard try store.create(name, content) else { return false }
    count(content)
    return true
  }

  private func count(_ content: Bytes) {
    progress.update {
      $0.writes += 1
      $0.writtenBytes += content.count
    }
  }
}

/// The files of a continuous backup. Files with other names are never read or removed.
extension BackupStore {
  /// Throws a `RestoreError` if the file is missing or damaged, and a `BackupError` if the store fails.
  func logFile(_ number: UInt64) throws -> LogFile {
    guard let bytes = try read(LogFile.name(number)) else {
      throw RestoreError("the file '\(LogFile.name(number))' is missing")
    }
    return try LogFile(number, decoding: bytes)
  }

  /// Oldest first.
  func bases() throws(BackupError) -> [BaseName] {
    try list(BaseName.manifestPrefix, after: "", before: nil).compactMap { BaseName(manifest: $0.name) }
  }

  func logFiles(from first: UInt64, before end: UInt64? = nil) throws(BackupError) -> [(number: UInt64, size: Int)] {
    try list(LogFile.prefix, after: first > 0 ? LogFile.name(first - 1) : "", before: end.map(LogFile.name))
      .compactMap { file in LogFile.number(in: file.name).map { ($0, file.size) } }
  }
}
