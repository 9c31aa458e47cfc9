/// A time budget for one kind of work in one turn of an event loop.
///
/// The budget is measured by the clock instead of counted in steps, so it also covers unexpected costs.
public final class TimeSlice {
  public var limit: TimeSpan
  private let readClock: () -> Instant
  /// The time that finished work has used since `renew`.
  private var used = TimeSpan.zero
  /// When the work began that is being measured.
  private var began: Instant?

  public init(_ limit: TimeSpan, clock: @escaping () -> Instant) {
    self.limit = limit
    readClock = clock
  }

  /// A budget that is never used up, for work that does not run on an event loop.
  public static var unlimited: TimeSlice { TimeSlice(TimeSpan(nanoseconds: .max)) { .zero } }

  public var isMeasuring: Bool { began != nil }
  public var isUsedUp: Bool {
    used.nanoseconds + (began.map { (readClock() - $0).nanoseconds } ?? 0) >= limit.nanoseconds
  }

  public func renew() { used = .zero }

  /// Runs `work` and charges its time to the budget. Nested calls are charged only once.
  @inlinable @inline(__always) public func measure(_ work: () -> Void) {
    let isOutermost = begin()
    work()
    if isOutermost { end() }
  }

  @usableFromInline func begin() -> Bool {
    guard began == nil else { return false }
    began = readClock()
    return true
  }

  @usableFromInline func end() {
    if let began = began.take() { used.nanoseconds += (readClock() - began).nanoseconds }
  }
}
