public import Core
public import Hosting
internal import Synchronization

/// The thread of an event loop, which sleeps in `epoll_wait`.
public final class EPoller: Poller, @unchecked Sendable {
  private let name: String
  private let descriptor: FileDescriptor
  private let wakeEvent: FileDescriptor
  /// Ends a wait more precisely than its timeout can.
  private let alarm: FileDescriptor
  private let thread = Mutex<POSIXThread?>(nil)
  private let tokens = UnsafeMutablePointer<UInt64>.allocate(capacity: SystemCalls.pollEvents)
  private let readiness = UnsafeMutablePointer<UInt32>.allocate(capacity: SystemCalls.pollEvents)
  private let found = UnsafeMutablePointer<PollEvent>.allocate(capacity: SystemCalls.pollEvents)
  private var count = 0

  public static func make(named name: String) throws(SystemError) -> EPoller {
    var opened: [FileDescriptor] = []
    do throws(SystemError) {
      opened.append(try SystemCalls.createPoller())
      opened.append(try SystemCalls.createWakeEvent())
      opened.append(try SystemCalls.createAlarm())
      for own in opened[1...] {
        try SystemCalls.poll(
          add: own, to: opened[0], bits: Interest.readable.pollBits,
          token: PollToken(kind: PollToken.reservedKind).rawValue)
      }
    } catch {
      for each in opened { each.close() }
      throw error
    }
    return EPoller(name: name, descriptor: opened[0], wakeEvent: opened[1], alarm: opened[2])
  }

  private init(name: String, descriptor: FileDescriptor, wakeEvent: FileDescriptor, alarm: FileDescriptor) {
    self.name = name
    self.descriptor = descriptor
    self.wakeEvent = wakeEvent
    self.alarm = alarm
  }

  deinit {
    for each in [descriptor, wakeEvent, alarm] { each.close() }
    tokens.deallocate()
    readiness.deallocate()
    found.deallocate()
  }

  public func start(_ begin: @escaping @Sendable () -> () -> Sleep) throws(SystemError) {
    let started = try POSIXThread.start(named: name) {
      self.run(StepCounter.counting(begin(), of: self, named: self.name))
    }
    thread.withLock { $0 = started }
  }

  /// Runs the steps on the calling thread.
  public func run(_ step: () -> Sleep) {
    while true {
      switch step() {
      case .untilWoken: wait(milliseconds: -1)
      // Rounded up, so that the wait does not end just before a timer is due.
      case .atMost(let span): wait(milliseconds: Int32(clamping: (span.nanoseconds + 999_999) / 1_000_000))
      case .ended: return
      }
    }
  }

  func wait(milliseconds: Int32) {
    count = 0
    for index in 0..<SystemCalls.pollWait(descriptor, tokens, readiness, timeoutMilliseconds: milliseconds) {
      let token = PollToken(rawValue: tokens[index])
      // The poller's own events only end the wait.
      guard token.kind != PollToken.reservedKind else { continue }
      (found + count).initialize(to: PollEvent(token, Readiness(rawValue: readiness[index])))
      count += 1
    }
  }

  public var events: UnsafeBufferPointer<PollEvent> { UnsafeBufferPointer(start: found, count: count) }

  public func watch(_ watched: FileDescriptor, _ token: PollToken, _ interest: Interest) throws(SystemError) {
    try SystemCalls.poll(add: watched, to: descriptor, bits: interest.pollBits, token: token.rawValue)
  }

  public func unwatch(_ watched: FileDescriptor) { SystemCalls.poll(remove: watched, from: descriptor) }
  public func wake() { SystemCalls.signalWakeEvent(wakeEvent) }
  public func wake(after span: TimeSpan) { SystemCalls.setAlarm(alarm, after: span) }
  public func join() { thread.withLock { $0.take() }?.join() }
}

extension Interest {
  /// The bits to pass to epoll. They always include the end of the peer's stream.
  var pollBits: UInt32 {
    let conditions = rawValue & ~Interest.levelTriggered.rawValue | Readiness.peerFinished.rawValue
    return contains(.levelTriggered) ? conditions : conditions | SystemCalls.pollEdge
  }
}
