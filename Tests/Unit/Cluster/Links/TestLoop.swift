import Clocks
import Core

@testable import Hosting
@testable import Linux

/// The event loop for port tests: the real poller, and a clock that only the test moves.
final class TestLoop: LoopControl {
  private(set) var runningTime = RunningInstant.zero + .seconds(1000)
  let wallTime = WallTime(milliseconds: 1_760_000_000_000)
  private(set) var turns = 0
  private let poller: EPoller
  private var timers: TimerWheel
  private var mustNotSleep = false

  init() throws(SystemError) {
    poller = try EPoller.make(named: "test")
    timers = TimerWheel(now: runningTime)
  }

  func watch(_ descriptor: FileDescriptor, _ token: PollToken, _ interest: Interest) throws(SystemError) {
    try poller.watch(descriptor, token, interest)
  }

  func unwatch(_ descriptor: FileDescriptor) { poller.unwatch(descriptor) }
  func schedule(_ key: TimerKey, at deadline: RunningInstant) -> TimerID { timers.schedule(key, at: deadline) }
  @discardableResult func cancel(_ timer: TimerID) -> Bool { timers.cancel(timer) }
  func requestImmediateTurn() { mustNotSleep = true }

  var timerCount: Int { timers.count }

  func move(by span: TimeSpan) { runningTime = runningTime + span }

  /// Runs one turn: events from the kernel, then expired timers. Returns false if there were none.
  func events(ready: (PollToken, Readiness) -> Void, expired: (TimerKey) -> Void) -> Bool {
    turns += 1
    let wasAsked = mustNotSleep
    mustNotSleep = false
    poller.wait(milliseconds: 0)
    let count = poller.events.count
    timers.advance(to: runningTime)
    for event in poller.events { ready(event.token, event.readiness) }
    var due = 0
    while let key = timers.popDue() {
      due += 1
      expired(key)
    }
    return count + due > 0 || wasAsked
  }
}
