/// The time that one kind of work may take in a turn of an event loop.
///
/// It is measured and not counted in steps, so it includes the costs that nobody has thought of.
public final class TimeSlice {
  public var limit: TimeSpan
  private let readClock: () -> Instant
  /// The time of the work that is complete, since `renew`.
  private var used = TimeSpan.zero
  /// When the work began that is being measured.
  private var began: Instant?

  public init(_ limit: TimeSpan, clock: @escaping () -> Instant) {
    self.limit = limit
    readClock = clock
  }

  /// For work that has no event loop to share.
  public static var unlimited: TimeSlice { TimeSlice(TimeSpan(nanoseconds: .max)) { .zero } }

  public var isMeasuring: Bool { began != nil }
  public var isUsedUp: Bool {
    used.nanoseconds + (began.map { (readClock() - $0).nanoseconds } ?? 0) >= limit.nanoseconds
  }

  public func renew() { used = .zero }

  /// Calls can be nested. The outermost one counts.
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
