import Core

/// Limits repeated events: the log writes the first lines of an event in each time window and counts the rest.
struct LogLimiter {
  /// How many lines an event can have in a window.
  static let linesPerWindow = 10
  static let window = TimeSpan.seconds(10)
  /// The number of events with a limit of their own. All further events share one limit.
  static let maximumEvents = 256
  private static let others = "other events"

  struct SuppressedLines: Equatable {
    let event: String
    let count: Int
  }

  private struct Budget {
    var began: Instant
    var written = 0
    var suppressed = 0
    var worst = 0
  }

  private var budgets: [String: Budget] = [:]
  private var nextSweep = Instant.zero

  /// Whether a line of `event` may be written now. A line with a greater `magnitude` than all earlier ones in the
  /// window is always allowed, so that ten mild cases do not hide a severe one. The caller must make sure that the
  /// magnitude cannot keep growing.
  mutating func admits(_ event: String, magnitude: Int = 0, at now: Instant) -> Bool {
    let name = budgets[event] != nil || budgets.count < LogLimiter.maximumEvents ? event : LogLimiter.others
    var budget = budgets[name] ?? Budget(began: now)
    defer { budgets[name] = budget }
    guard budget.written < LogLimiter.linesPerWindow || magnitude > budget.worst else {
      budget.suppressed += 1
      return false
    }
    budget.written += 1
    budget.worst = max(budget.worst, magnitude)
    return true
  }

  /// Returns what was suppressed in windows that have ended, sorted by event. Call it before `admits`. It costs almost
  /// nothing until a window has ended.
  mutating func sweep(at now: Instant) -> [SuppressedLines] {
    guard now >= nextSweep else { return [] }
    return removeBudgets(begunBefore: Instant(nanoseconds: now.nanoseconds - LogLimiter.window.nanoseconds), now: now)
  }

  /// Returns everything that was suppressed so far, for the last lines before the process ends.
  mutating func finish(at now: Instant) -> [SuppressedLines] { removeBudgets(begunBefore: now, now: now) }

  private mutating func removeBudgets(begunBefore limit: Instant, now: Instant) -> [SuppressedLines] {
    var repetitions: [SuppressedLines] = []
    var earliest = now
    for (event, budget) in budgets {
      if budget.began <= limit {
        if budget.suppressed > 0 { repetitions.append(SuppressedLines(event: event, count: budget.suppressed)) }
        budgets[event] = nil
      } else {
        earliest = min(earliest, budget.began)
      }
    }
    nextSweep = earliest + LogLimiter.window
    return repetitions.sorted { $0.event < $1.event }
  }
}
