/// Runs long tasks of an event loop in small steps, for example a pass over all clients or a snapshot.
///
/// A plain loop over 100,000 rows would block all clients, and could make a leader miss its heartbeats and lose its
/// leadership. A *job* is a function that does one small step, and returns whether more steps remain. In each turn of
/// the event loop, the jobs run round-robin until their time slice is used up.
public final class Jobs {
  public typealias Step = () -> Bool

  /// How many rows one step handles, unless the rows are expensive. With this many, the cost of reading the clock is
  /// negligible.
  public static let rowsPerStep = 64
  /// The time slice for jobs in one turn of a quiet event loop. A message can be delayed this long on each event loop
  /// that it passes through.
  public static let shortestSlice = TimeSpan.microseconds(500)
  /// On a busy event loop, jobs would barely advance with `shortestSlice`. There they get as much time as all other
  /// work took, up to this multiple of it.
  private static let longestSlices: Int64 = 8

  /// Not a tuple: Swift wraps a function in a tuple again whenever it passes through a generic collection, so each step
  /// would make the next one slower.
  private struct Job {
    let owner: ObjectIdentifier?
    let step: Step
  }

  public let slice: TimeSlice
  private let shortest: TimeSpan
  private let readClock: () -> Instant
  private var waiting = Queue<Job>()
  /// The owners with a running job. Used only for lookups, because the order of a set differs between processes.
  private var owners: Set<ObjectIdentifier> = []
  /// When the last time slice ended, or nil if no job was left.
  private var pausedAt: Instant?

  public init(slice shortest: TimeSpan = shortestSlice, clock: @escaping () -> Instant) {
    self.shortest = shortest
    readClock = clock
    slice = TimeSlice(shortest, clock: clock)
  }

  /// The event loop must not sleep while this is false.
  public var isEmpty: Bool { waiting.isEmpty }

  /// Starts a job, unless `owner` already has a running one. `step` must keep its owner alive.
  public func start(for owner: AnyObject? = nil, _ step: @escaping Step) {
    let owner = owner.map(ObjectIdentifier.init)
    if owner.map({ owners.insert($0).inserted }) ?? true { waiting.append(Job(owner: owner, step: step)) }
  }

  /// Call this once in each turn. It runs at least one step.
  public func run() {
    slice.renew()
    guard !waiting.isEmpty else { return }
    let otherWork = pausedAt.map { (readClock() - $0).nanoseconds } ?? 0
    slice.limit.nanoseconds = max(shortest.nanoseconds, min(otherWork, Self.longestSlices * shortest.nanoseconds))
    slice.measure {
      repeat {
        let job = waiting.removeFirst()
        if job.step() { waiting.append(job) } else if let owner = job.owner { owners.remove(owner) }
      } while !waiting.isEmpty && !slice.isUsedUp
    }
    slice.renew()
    pausedAt = waiting.isEmpty ? nil : readClock()
  }
}
