public import Core

/// A turn during which the other clients of an event loop had to wait.
public struct LongTurn: Sendable {
  /// No turn may need more processor time than this.
  public static let limit = TimeSpan.milliseconds(50)
  /// Turns are reported from this time on, so that a debug log shows the work that comes close.
  static let reported = TimeSpan.milliseconds(10)

  public let processorTime: TimeSpan
  /// The longest stretch of one kind of work, and its time on the clock.
  public let work: String, workTime: TimeSpan
}

/// How long an event loop has spent on one kind of work since its start, on the clock.
public struct WorkTime: Sendable {
  public let work: StaticString
  public fileprivate(set) var time: TimeSpan
}

/// Times every turn of an event loop, so that a long one is found whatever has caused it.
///
/// The histogram has the time on the clock, which is what clients feel. But that includes the time in which another
/// process had the core, so a turn is long only by the processor time of its thread. Reading that takes a system call,
/// and is done at most every `sampleInterval`: a turn can be charged that much too much.
struct TurnTimer {
  private static let sampleInterval = TimeSpan.milliseconds(2)

  /// In milliseconds.
  private(set) var histogram = LatencyHistogram()
  private(set) var totals: [WorkTime] = []
  private var sample: (at: Instant, processorTime: TimeSpan)?
  private var current: (work: StaticString, since: Instant)?
  private var longest: (work: StaticString, time: TimeSpan) = ("", .zero)

  mutating func beginTurn(at now: Instant, _ machine: any Machine) {
    if sample.map({ now - $0.at >= Self.sampleInterval }) ?? true { sample = (now, machine.processorTime()) }
    current = ("starting a turn", now)
    longest = ("", .zero)
  }

  /// Many sockets in a row count as one stretch, and need no look at the clock.
  mutating func begin(_ work: StaticString, _ machine: any Machine) {
    guard work.utf8Start != current?.work.utf8Start else { return }
    let now = machine.monotonicTime()
    endStretch(at: now)
    current = (work, now)
  }

  private mutating func endStretch(at now: Instant) {
    guard let (work, since) = current.take() else { return }
    let time = now - since
    if time > longest.time { longest = (work, time) }
    guard let index = totals.firstIndex(where: { $0.work.utf8Start == work.utf8Start }) else {
      return totals.append(WorkTime(work: work, time: time))
    }
    totals[index].time.nanoseconds += time.nanoseconds
  }

  mutating func endTurn(of duration: TimeSpan, at now: Instant, _ machine: any Machine) -> LongTurn? {
    histogram.record(Int64(duration.milliseconds))
    endStretch(at: now)
    guard duration >= LongTurn.reported, let sample else { return nil }
    let used = TimeSpan(nanoseconds: machine.processorTime().nanoseconds - sample.processorTime.nanoseconds)
    return used >= LongTurn.reported
      ? LongTurn(processorTime: used, work: "\(longest.work)", workTime: longest.time) : nil
  }
}
