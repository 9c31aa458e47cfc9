public import Clocks
public import Core

/// An event loop for descriptors, timers and messages. It runs one application on one thread.
///
/// The loop is generic over the application, so that calls to it are direct. It is not `Sendable`: other threads use
/// its `mailbox`.
public final class EventLoop<Application: EventLoopApplication> {
  public let index: Int
  /// Receives messages from other threads.
  public let mailbox: Mailbox<Application.MailboxMessage>
  /// The monotonic time, read once per turn.
  public private(set) var now: Instant
  /// The monotonic time without the pauses of this loop. See `RunningClock`.
  public var runningTime: RunningInstant { runningClock.now }
  public var pausedTime: TimeSpan { runningClock.pausedTime }
  /// The current date and time: the monotonic time plus `timeOffset`. It does not jump when the system clock is
  /// changed.
  public private(set) var wallTime: WallTime
  /// The difference between wall-clock time and monotonic time in milliseconds.
  public private(set) var timeOffset: Int64
  public internal(set) var counters = EventLoopCounters()

  @usableFromInline let poller: any Poller
  @usableFromInline var timers: TimerWheel
  @usableFromInline var skipsNextSleep = false
  @usableFromInline var isStopping = false
  private let machine: any Machine
  private var runningClock: RunningClock
  /// When the loop last woke up or went to sleep.
  private var changedAt: Instant
  private var turnTimer = TurnTimer()
  /// Called for each turn that has taken too long.
  public var onLongTurn: (LongTurn) -> Void = { _ in }

  /// Creates the loop on the thread of `poller`, which `mailbox` wakes.
  public init(index: Int, machine: any Machine, poller: any Poller, mailbox: Mailbox<Application.MailboxMessage>) {
    self.index = index
    self.machine = machine
    self.mailbox = mailbox
    self.poller = poller
    now = machine.monotonicTime()
    changedAt = now
    wallTime = machine.systemTime()
    timeOffset = wallTime.milliseconds - now.nanoseconds / 1_000_000
    runningClock = RunningClock(at: now)
    timers = TimerWheel(now: runningClock.now)
  }

  /// Starts the application, and returns the step function for the loop's thread. Each step runs one turn, until `stop`
  /// is called or another thread requests a stop through the mailbox.
  @inlinable
  public func begin(_ application: Application) -> () -> Sleep {
    application.started(on: self)
    var messages: [Application.MailboxMessage] = []
    return { [self] in
      if !isStopping { turn(application, &messages) }
      guard isStopping else { return beginSleep() }
      messages = closeMailbox()
      if !messages.isEmpty { application.received(&messages) }
      application.turnEnded()
      application.stopped()
      return .ended
    }
  }

  /// Stops the loop after this turn. Only for the loop's own thread; other threads use `Mailbox.requestStop`.
  public func stop() { isStopping = true }

  /// Requests another turn without sleeping, to continue unfinished work after other events have been handled.
  @inlinable public func requestImmediateTurn() { skipsNextSleep = true }

  /// Requests a turn at `deadline`, replacing any earlier request. Unlike a timer, the deadline is not rounded to
  /// milliseconds.
  public func requestTurn(at deadline: Instant) { poller.wake(after: deadline - machine.monotonicTime()) }

  /// The monotonic time at this moment. Unlike `now`, it advances within a turn.
  public func readClock() -> Instant { machine.monotonicTime() }

  /// Labels the work that the application does from now on, for `workTimes` and for reports of long turns.
  public func beginWork(_ name: StaticString) { turnTimer.begin(name, machine) }

  /// The total time for each label of `beginWork`. A label can appear more than once.
  public var workTimes: [WorkTime] { turnTimer.totals }

  /// How long the turns have taken, in milliseconds.
  public var turnTimes: LatencyHistogram { turnTimer.histogram }

  /// Updates `now`, `runningTime` and `wallTime`. Use it within a long turn.
  public func refreshClock() {
    now = machine.monotonicTime()
    runningClock.advance(to: now)
    wallTime = WallTime(milliseconds: now.nanoseconds / 1_000_000 &+ timeOffset)
  }

  /// Sets the difference between wall-clock time and monotonic time.
  public func setTime(offset: Int64) {
    timeOffset = offset
    refreshClock()
  }

  // MARK: Descriptors

  /// Starts watching a descriptor, until it is closed or unwatched.
  public func watch(_ descriptor: FileDescriptor, _ token: PollToken, _ interest: Interest) throws(SystemError) {
    precondition(token.kind != PollToken.reservedKind, "this kind of token is reserved for the loop")
    try poller.watch(descriptor, token, interest)
  }

  /// Stops watching a descriptor. Not necessary before closing it.
  public func unwatch(_ descriptor: FileDescriptor) { poller.unwatch(descriptor) }

  // MARK: Timers

  /// Schedules a timer. If its deadline has passed, it expires in the next turn.
  public func schedule(_ key: TimerKey, at deadline: RunningInstant) -> TimerID { timers.schedule(key, at: deadline) }

  /// Cancels a timer. Returns false if it has already expired or been cancelled.
  @discardableResult
  public func cancel(_ timer: TimerID) -> Bool { timers.cancel(timer) }

  // MARK: Turns

  @usableFromInline
  func closeMailbox() -> [Application.MailboxMessage] {
    let messages = mailbox.close()
    counters.messages += messages.count
    return messages
  }

  @inlinable
  func turn(_ application: Application, _ messages: inout [Application.MailboxMessage]) {
    endSleep()
    let events = poller.events
    for event in events { application.ready(event.token, event.readiness) }
    if receiveMessages(&messages) { application.received(&messages) }
    var expired = 0
    while let key = timers.popDue() {
      expired += 1
      application.expired(key)
    }
    application.turnEnded()
    finishTurn(events: events.count, timers: expired)
  }

  @usableFromInline
  func endSleep() {
    refreshClock()
    counters.idleTime.nanoseconds += (now - exchange(&changedAt, with: now)).nanoseconds
    turnTimer.beginTurn(at: now, machine)
    timers.advance(to: runningTime)
  }

  @usableFromInline
  func beginSleep() -> Sleep {
    let began = machine.monotonicTime()
    let duration = began - exchange(&changedAt, with: began)
    counters.busyTime.nanoseconds += duration.nanoseconds
    if let long = turnTimer.endTurn(of: duration, at: began, machine) { onLongTurn(long) }
    let running = runningTime + (began - now)
    let remaining = exchange(&skipsNextSleep, with: false) ? .zero : timers.nextDeadline.map { $0 - running }
    guard remaining.map({ $0 > .zero }) ?? true, mailbox.beginSleep() else { return .atMost(.zero) }
    return remaining.map { .atMost(min($0, RunningClock.longestSleep)) } ?? .untilWoken
  }

  @usableFromInline
  func receiveMessages(_ messages: inout [Application.MailboxMessage]) -> Bool {
    guard mailbox.endSleep() else { return false }
    if mailbox.receiveAll(into: &messages) { isStopping = true }
    counters.messages += messages.count
    return !messages.isEmpty
  }

  @usableFromInline
  func finishTurn(events: Int, timers expired: Int) {
    counters.turns += 1
    counters.events += events
    counters.timers += expired
  }
}
