public import Core

/// A report of an event loop turn that took long enough to delay other clients.
public struct LongTurn: Sendable {
  /// No turn may need more processor time than this.
  public static let limit = TimeSpan.milliseconds(50)
  /// Turns are reported from this duration on, so that the debug log also shows work that approaches `limit`.
  static let reported = TimeSpan.milliseconds(10)

  public let processorTime: TimeSpan
  /// The label of the longest uninterrupted piece of work in the turn, and its elapsed time.
  public let work: String, workTime: TimeSpan
}

/// The total elapsed time that an event loop has spent on one kind of work.
public struct WorkTime: Sendable {
  public let work: StaticString
  public fileprivate(set) var time: TimeSpan
}

/// Measures every turn of an event loop, so that long turns are detected whatever their cause.
///
/// The histogram records elapsed time, which is what clients experience. Elapsed time includes time in which another
/// process had the core, so only the thread's CPU time decides whether a turn is reported as long. Reading the CPU time
/// takes a system call, so a turn's start is sampled at most every `sampleInterval`. A turn can be overcharged by that
/// much.
struct TurnTimer {
  private static let sampleInterval = TimeSpan.milliseconds(2)

  /// The elapsed time of turns, in milliseconds.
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

  /// Starts timing a kind of work. Repeating the current label, as for many sockets in a row, does not read the clock.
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
