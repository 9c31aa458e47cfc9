public import Clocks
public import Core

/// An event loop for descriptors, timers and messages. It runs one application on one thread.
///
/// The loop is generic over the application, so that calls to it are direct. It is not `Sendable`: other threads use
/// its `mailbox`.
public final class ReactorLoop<Application: ReactorApplication> {
  public let index: Int
  /// Receives messages from other threads.
  public let mailbox: Mailbox<Application.MailboxMessage>
  /// The monotonic time, read once per turn.
  public private(set) var now: Instant
  /// The current date and time: the monotonic time plus `timeOffset`. It does not jump when the system clock is
  /// changed.
  public private(set) var wallTime: WallTime
  /// The difference between wall-clock time and monotonic time in milliseconds.
  public private(set) var timeOffset: Int64
  public internal(set) var counters = ReactorCounters()

  @usableFromInline let poller: Poller
  @usableFromInline var timers: TimerWheel
  @usableFromInline var skipsNextSleep = false
  @usableFromInline var isStopping = false
  private var isRunning = false
  /// When the work of this turn began. `now` may be more recent.
  private var awakeSince: Instant

  public convenience init(index: Int, settings: ReactorSettings = ReactorSettings()) throws(ReactorError) {
    let mailbox = try Mailbox<Application.MailboxMessage>()
    let poller = try Poller()
    try poller.add(mailbox.wakeEvent, .mailbox, .readable)
    self.init(index: index, settings: settings, mailbox: mailbox, poller: poller)
  }

  private init(index: Int, settings: ReactorSettings, mailbox: Mailbox<Application.MailboxMessage>, poller: consuming Poller) {
    self.index = index
    self.mailbox = mailbox
    self.poller = poller
    now = SystemClock.monotonic()
    awakeSince = now
    wallTime = SystemClock.wall()
    timeOffset = wallTime.milliseconds - now.nanoseconds / 1_000_000
    timers = TimerWheel(now: now, capacity: settings.timerCapacity)
  }

  /// Runs until `stop` is called or another thread requests a stop through the mailbox.
  @inlinable
  public func run(_ application: Application) {
    begin()
    application.started(on: self)
    var messages: [Application.MailboxMessage] = []
    while !isStopping { turn(application, &messages) }
    messages = end()
    if !messages.isEmpty { application.received(&messages) }
    application.turnEnded()
    application.stopped()
  }

  /// Stops the loop after this turn. Only for the loop's own thread; other threads use `Mailbox.requestStop`.
  public func stop() { isStopping = true }

  /// Requests another turn without sleeping, to continue unfinished work after other events have been handled.
  @inlinable public func requestImmediateTurn() { skipsNextSleep = true }

  /// Requests a turn at this time, instead of the one that was requested before. Unlike a timer, it is not rounded to milliseconds.
  public func requestTurn(at deadline: Instant) { poller.wake(after: deadline - SystemClock.monotonic()) }

  /// Updates `now` and `wallTime`. Use it within a long turn.
  public func refreshClock() {
    now = SystemClock.monotonic()
    wallTime = WallTime(milliseconds: now.nanoseconds / 1_000_000 &+ timeOffset)
  }

  /// Sets the difference between wall-clock time and monotonic time.
  public func setTime(offset: Int64) {
    timeOffset = offset
    refreshClock()
  }

  // MARK: Descriptors

  /// Starts watching a descriptor, until it is closed or unwatched.
  public func watch(_ descriptor: FileDescriptor, _ token: PollToken, _ interest: Interest) throws(ReactorError) {
    precondition(token.kind != PollToken.reservedKind, "this kind of token is reserved for the loop")
    try poller.add(descriptor, token, interest)
  }

  /// Stops watching a descriptor. Not necessary before closing it.
  public func unwatch(_ descriptor: FileDescriptor) { poller.remove(descriptor) }

  // MARK: Timers

  /// Schedules a timer. If its deadline has passed, it expires in the next turn.
  public func schedule(_ key: TimerKey, at deadline: Instant) -> TimerID { timers.schedule(key, at: deadline) }

  /// Cancels a timer. Returns false if it has already expired or been cancelled.
  @discardableResult
  public func cancel(_ timer: TimerID) -> Bool { timers.cancel(timer) }

  // MARK: Turns

  @usableFromInline
  func begin() {
    precondition(!isRunning, "the loop is already running")
    isRunning = true
    refreshClock()
    awakeSince = now
    timers.advance(to: now)
  }

  @usableFromInline
  func end() -> [Application.MailboxMessage] {
    isRunning = false
    let messages = mailbox.close()
    counters.messages += messages.count
    return messages
  }

  @inlinable
  func turn(_ application: Application, _ messages: inout [Application.MailboxMessage]) {
    let events = waitForEvents()
    let tokens = poller.tokens
    let readiness = poller.readiness
    for index in 0..<events {
      let token = PollToken(rawValue: tokens[index])
      // The loop's own events need no handling. Their only purpose is to end the wait.
      if token.kind != PollToken.reservedKind { application.ready(token, Readiness(rawValue: readiness[index])) }
    }
    if receiveMessages(&messages) { application.received(&messages) }
    var expired = 0
    while let key = timers.popDue() {
      expired += 1
      application.expired(key)
    }
    application.turnEnded()
    finishTurn(events: events, timers: expired)
  }

  /// Sleeps until there is something to do, then updates the clock and the due timers.
  @usableFromInline
  func waitForEvents() -> Int {
    let began = SystemClock.monotonic()
    counters.busyTime.nanoseconds += (began - awakeSince).nanoseconds
    var timeout = timeoutMilliseconds(at: began)
    let sleeps = timeout != 0 && mailbox.beginSleep()
    if !sleeps { timeout = 0 }
    skipsNextSleep = false
    let events = poller.wait(timeoutMilliseconds: timeout)
    refreshClock()
    awakeSince = now
    timers.advance(to: now)
    counters.idleTime.nanoseconds += (now - began).nanoseconds
    return events
  }

  /// Returns the time until the next timer, rounded up, so that the wait does not end just before the timer is due.
  private func timeoutMilliseconds(at instant: Instant) -> Int32 {
    if skipsNextSleep { return 0 }
    guard let deadline = timers.nextDeadline else { return -1 }
    let remaining = (deadline - instant).nanoseconds
    return remaining <= 0 ? 0 : Int32(clamping: (remaining + 999_999) / 1_000_000)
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
