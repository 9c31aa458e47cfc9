public import Core
public import Hosting
public import Journal
internal import Synchronization

/// A thread that tests the disk once a second by opening, writing, syncing and reading a small file.
///
/// The journal cannot measure the disk's health: an idle broker writes nothing, and on a busy broker the duration of a
/// write depends on the load. Every 30 probes, the thread also checks the two copies of the node's state.
public final class DiskProbe: Sendable {
  public struct Findings: Sendable {
    /// The number of finished probes. It stops increasing while the disk hangs.
    public var count = 0
    /// The durations of the last four successful probes, newest last.
    public var times: [TimeSpan] = []
    /// The latest error, if the last two probes have both failed. A single error is no reason to give up on a broker.
    public var failure: DiskError?
    /// What was wrong with a copy of the state, if the last check has repaired one.
    public var repairedProblem: String?
    /// Why the last check could not read or repair the state, or list the folders.
    public var checkFailure: DataDirectoryError?
    /// See `DataDirectory.setAsideFolders`.
    public var setAsideFolders: [String] = []
    fileprivate var hasJustFailed = false
  }

  public static let interval = TimeSpan.seconds(1)
  public static let keptTimes = 4
  static let fileName = "probe"
  private static let fileSize = 512
  private static let triesPerStateCheck = 30

  private let directory: DataDirectory
  private let queue: WorkQueue<Never>
  private let latest = Mutex(Findings())

  public init(in directory: DataDirectory, on machine: any Machine) throws(SystemError) {
    self.directory = directory
    queue = WorkQueue(for: machine.makeThread(named: "disk-probe"))
    try queue.thread.start { [self] in
      // A simulated disk takes its time between two steps, so a try ends in the step after it.
      var running: (since: Instant, error: DiskError?)?
      return { [self] in
        var none: [Never] = []
        guard queue.dequeueAll(into: &none) != .closed else { return .ended }
        if let (since, error) = running.take() {
          record(error, after: machine.monotonicTime() - since)
          if error == nil, findings.count % Self.triesPerStateCheck == 1 { checkState() }
          return .atMost(Self.interval)
        }
        running = (machine.monotonicTime(), tryDisk())
        return .atMost(.zero)
      }
    }
  }

  public var findings: Findings { latest.withLock { $0 } }

  public func stop() {
    queue.finish()
    queue.thread.join()
  }

  private func tryDisk() -> DiskError? {
    do throws(DiskError) {
      let file = try directory.root.entries.open(Self.fileName, .createIfMissing)
      try file.write(Bytes([UInt8](repeating: 0, count: Self.fileSize)), at: 0)
      try file.sync(withMetadata: false)
      // A disk can be slow for reads only.
      file.dropCache(at: 0, count: Self.fileSize)
      var buffer = ByteBuffer(capacity: Self.fileSize)
      try file.read(at: 0, count: Self.fileSize, into: &buffer)
      return nil
    } catch {
      return error
    }
  }

  private func checkState() {
    do throws(DataDirectoryError) {
      let problem = try directory.checkState()
      latest.withLock { $0.repairedProblem = problem }
      let folders = try directory.setAsideFolders()
      latest.withLock { findings in
        findings.checkFailure = nil
        findings.setAsideFolders = folders
      }
    } catch {
      // The probe's file can work while the state files fail, so nothing else would report this error.
      latest.withLock { $0.checkFailure = error }
    }
  }

  private func record(_ error: DiskError?, after time: TimeSpan) {
    // A full disk still works, and `DiskReserve` reports it.
    let failure = error?.kind == .noSpace ? nil : error
    latest.withLock { findings in
      findings.count += 1
      findings.failure = findings.hasJustFailed ? failure : nil
      findings.hasJustFailed = failure != nil
      if error == nil { findings.times = findings.times.suffix(Self.keptTimes - 1) + [time] }
    }
  }
}
