/// The long work of an event loop, such as a visit of all clients or a snapshot.
///
/// A loop over a hundred thousand rows would keep all clients waiting, and cost a leader its office. So it is a job: a
/// function that does one small step, and returns whether more remain. The jobs take turns with their steps, until the
/// time of the turn is used up.
public final class Jobs {
  public typealias Step = () -> Bool

  /// How many rows a step handles, unless a row is costly. A look at the clock then takes no noticeable share.
  public static let rowsPerStep = 64
  /// What the jobs get in a turn of a quiet loop. A message waits for that long, on each loop that it passes.
  public static let shortestSlice = TimeSpan.microseconds(500)
  /// On a busy loop they would hardly advance with that. There they get as much as all other work, up to this multiple.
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
  /// For lookups only.
  private var owners: Set<ObjectIdentifier> = []
  /// When the last slice ended, if it has left work.
  private var pausedAt: Instant?

  public init(slice shortest: TimeSpan = shortestSlice, clock: @escaping () -> Instant) {
    self.shortest = shortest
    readClock = clock
    slice = TimeSlice(shortest, clock: clock)
  }

  /// Until this is true, the loop must not sleep.
  public var isEmpty: Bool { waiting.isEmpty }

  /// An owner has at most one job: while that runs, this does nothing. The step must keep its owner alive.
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
