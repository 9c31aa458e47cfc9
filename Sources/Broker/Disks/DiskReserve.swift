internal import Core
public import Hosting
public import Journal
internal import Synchronization

/// Keeps a file of spare disk space, so that a broker with a full disk can still expire and delete messages, take
/// snapshots and start.
///
/// ```
///  │ used │ free │ margin │ reserve: for the logs │ reserve: for snapshots and one segment │
///                ▲ messages are refused           ▲ logs stop growing
/// ```
///
/// Only a file protects space from other programs. When an operation finds the disk full, the file shrinks by what the
/// operation needs. The file grows back as space becomes free. This class can be used from any thread.
public final class DiskReserve: Sendable {
  enum Purpose {
    /// Growing a log. A follower must accept whatever its leader sends, so this could use any amount of space.
    case log
    /// A file is replaced by a new version.
    case replacement
  }

  static let name = "reserve"
  /// For the blocks that the file system needs in addition to the data.
  private static let overhead = 32 << 10
  /// Stands for the size of a file system that reports none.
  private static let unlimited = 1 << 50
  /// After this many consecutive checks with enough space (10 s), the disk no longer counts as full, even if it is only
  /// just above the threshold.
  private static let checksUntilAmple = 40

  /// The largest segment. Erasing writes a segment again before it deletes the old one, so a small disk needs small
  /// segments.
  public let segmentBytes: Int
  /// The space that an empty log takes.
  public let firstGrowthBytes: Int
  /// The part of the reserve for the logs. The margin has the same size.
  private let logBytes: Int
  private let directory: DirectoryHandle
  /// Whether `start` was called. The lock also keeps the file from taking back space that an operation is about to use.
  private let isStarted = Mutex(false)
  /// What the next snapshots need, for each event loop with shards.
  private let snapshotBytes = Mutex<[Int: Int]>([:])
  private let level = Atomic(DiskLevel.ample.rawValue)
  private let freeBytes = Atomic(DiskReserve.unlimited)
  private let isWithoutInodes = Atomic(false)
  private let checksWithSpace = Atomic(0)
  private let users = Atomic(1)
  /// The size that the file had last.
  private let knownBytes = Atomic(0)
  /// How much of `protectedBytes` the file has actually obtained, in addition to `logBytes`. Retained messages can grow
  /// faster than the file. The logs must keep their part of the reserve even then, because deleting those messages
  /// needs log space.
  private let securedBytes = Atomic(0)

  init(in directory: DirectoryHandle) {
    self.directory = directory
    let capacity = Self.measure(directory).capacity
    segmentBytes = min(max(capacity / 16, 1 << 20), JournalSettings().segmentBytes)
    firstGrowthBytes = min(max(capacity / 512, DiskSpace.smallestGrowth), JournalSettings().firstReserveBytes)
    logBytes = min(max(capacity / 16, 2 << 20), 32 << 20)
  }

  /// The result of the last `refresh`.
  public var space: DiskSpace {
    DiskSpace(
      level: DiskLevel(rawValue: level.load(ordering: .relaxed)) ?? .ample,
      freeBytes: freeBytes.load(ordering: .relaxed))
  }

  /// Whether new files fail for lack of inodes, which looks like a full disk.
  public var lacksInodes: Bool { isWithoutInodes.load(ordering: .relaxed) }

  /// The number of event loops that share the free space.
  public var userCount: Int { users.load(ordering: .relaxed) }

  /// Sets the space that the next snapshots of one event loop need.
  public func keep(snapshotBytes bytes: Int, for user: Int) {
    snapshotBytes.withLock {
      $0[user] = bytes
      users.store($0.count, ordering: .relaxed)
    }
  }

  /// Creates the file if necessary. From now on, `refresh` grows the file when space is free.
  func start() {
    isStarted.withLock { isStarted in
      isStarted = true
      // A copy of the directory can have a sparse file, which protects nothing.
      let size = heldBytes
      if size > 0, resize(from: 0, to: size) != nil { _ = resize(from: size, to: 0) }
    }
    refresh()
  }

  /// The regular `refresh`, see `DiskWatch`.
  func check() {
    checksWithSpace.add(1, ordering: .relaxed)
    isWithoutInodes.store(directory.entries.lacksInodes(), ordering: .relaxed)
    refresh()
  }

  /// Brings the file as close to its size as the disk allows, and determines `space`.
  func refresh() {
    isStarted.withLock { isStarted in
      guard isStarted else { return }
      let protected = protectedBytes
      let held = heldBytes
      var free = Self.measure(directory).free
      let size = min(protected + logBytes, held + max(0, free - Self.overhead))
      // A quota does not show in the free space. Other errors of the disk are reported by the journals.
      if size != held, resize(from: held, to: size)?.kind == .noSpace { free = 0 }
      let secured = max(securedBytes.load(ordering: .relaxed), size - logBytes)
      securedBytes.store(min(protected, secured), ordering: .relaxed)

      let spare = free + held - protected
      if spare < 2 * logBytes { checksWithSpace.store(0, ordering: .relaxed) }
      // Hysteresis: leaving the full state takes extra space, so that the level does not flip with every message. It
      // applies only for 10 s, because there may be nothing more to delete.
      let needsDistance = space.level != .ample && checksWithSpace.load(ordering: .relaxed) < Self.checksUntilAmple
      let wanted = 2 * logBytes + (needsDistance ? logBytes / 4 : 0)
      let found: DiskLevel = spare >= wanted ? .ample : spare >= logBytes / 2 ? .low : .critical
      level.store(found.rawValue, ordering: .relaxed)
      freeBytes.store(max(0, spare - logBytes), ordering: .relaxed)
    }
  }

  /// Performs an operation that takes about `bytes`. If the disk is full, it is repeated with space from the reserve.
  func perform(needing bytes: Int, for purpose: Purpose, _ operation: () throws(DiskError) -> Void) throws(DiskError) {
    // A log must not get the space that a replacement has borrowed and returned.
    if purpose == .log { refresh() }
    defer { refresh() }
    do throws(DiskError) {
      return try operation()
    } catch {
      guard error.kind == .noSpace else { throw error }
    }
    let failure: DiskError? = isStarted.withLock { _ in
      let held = heldBytes
      let size = max(
        held - bytes - Self.overhead, purpose == .log ? max(segmentBytes, securedBytes.load(ordering: .relaxed)) : 0)
      // If this fails, the operation reports the full disk.
      if size < held { _ = resize(from: held, to: size) }
      do throws(DiskError) { try operation() } catch { return error }
      return nil
    }
    if let failure { throw failure }
  }

  /// The part of the reserve that logs cannot use. It changes in steps, so that the file rarely does.
  private var protectedBytes: Int {
    let step = 256 << 10
    return segmentBytes + snapshotBytes.withLock { $0.values.reduce(0, +) } / step * step
  }

  /// The size of the file, or 0 if there is none.
  private var heldBytes: Int {
    do throws(DiskError) {
      let size = try directory.entries.open(Self.name, .read).size()
      knownBytes.store(size, ordering: .relaxed)
    } catch {
      // A process without a free descriptor cannot open the file, which still has its space.
      if error.kind == .missing { knownBytes.store(0, ordering: .relaxed) }
    }
    return knownBytes.load(ordering: .relaxed)
  }

  private func resize(from old: Int, to new: Int) -> DiskError? {
    do throws(DiskError) {
      let file = try directory.entries.open(Self.name, .createIfMissing)
      do throws(DiskError) {
        try file.allocate(from: old, to: new)
      } catch {
        // A failed allocation can leave a part behind.
        try file.truncate(to: old)
        throw error
      }
      try file.truncate(to: new)
      knownBytes.store(new, ordering: .relaxed)
      return nil
    } catch {
      return error
    }
  }

  private static func measure(_ directory: DirectoryHandle) -> (capacity: Int, free: Int) {
    let (capacity, free) = directory.entries.space() ?? (unlimited, unlimited)
    return (min(capacity, unlimited), min(free, unlimited))
  }
}

/// A thread that checks the free space every 250 ms, to notice when other programs use or release disk space.
public final class DiskWatch: Sendable {
  private static let interval = TimeSpan.milliseconds(250)

  private let queue: WorkQueue<Never>

  public init(_ reserve: DiskReserve, on machine: any Machine) throws(SystemError) {
    reserve.start()
    let queue = WorkQueue<Never>(for: machine.makeThread(named: "disk-space"))
    self.queue = queue
    try queue.thread.start {
      {
        var none: [Never] = []
        guard queue.dequeueAll(into: &none) != .closed else { return .ended }
        reserve.check()
        return .atMost(DiskWatch.interval)
      }
    }
  }

  public func stop() {
    queue.finish()
    queue.thread.join()
  }
}
