internal import Core

/// An epoll instance with buffers for the events of one call.
@usableFromInline
struct Poller: ~Copyable {
  private let descriptor: FileDescriptor
  /// Ends a wait more precisely than its timeout can.
  private let alarm: FileDescriptor
  @usableFromInline let tokens: UnsafeMutablePointer<UInt64>
  @usableFromInline let readiness: UnsafeMutablePointer<UInt32>

  init() throws(ReactorError) {
    let descriptor = try SystemCalls.createPoller()
    var alarm: FileDescriptor?
    do throws(ReactorError) {
      let created = try SystemCalls.createAlarm()
      alarm = created
      try SystemCalls.poll(add: created, to: descriptor, bits: Interest.readable.pollBits, token: PollToken(kind: PollToken.reservedKind).rawValue)
      self.init(descriptor, alarm: created)
    } catch {
      alarm?.close()
      descriptor.close()
      throw error
    }
  }

  private init(_ descriptor: FileDescriptor, alarm: FileDescriptor) {
    self.descriptor = descriptor
    self.alarm = alarm
    tokens = .allocate(capacity: SystemCalls.pollEvents)
    readiness = .allocate(capacity: SystemCalls.pollEvents)
  }

  deinit {
    descriptor.close()
    alarm.close()
    tokens.deallocate()
    readiness.deallocate()
  }

  func add(_ watched: FileDescriptor, _ token: PollToken, _ interest: Interest) throws(ReactorError) {
    try SystemCalls.poll(add: watched, to: descriptor, bits: interest.pollBits, token: token.rawValue)
  }

  func remove(_ watched: FileDescriptor) {
    SystemCalls.poll(remove: watched, from: descriptor)
  }

  /// Causes an event of the reserved kind after this time, instead of the one that was requested before.
  func wake(after span: TimeSpan) { SystemCalls.setAlarm(alarm, after: span) }

  /// Waits for events and returns their number. They are stored in `tokens` and `readiness`. A negative timeout waits
  /// indefinitely.
  func wait(timeoutMilliseconds: Int32) -> Int {
    SystemCalls.pollWait(descriptor, tokens, readiness, timeoutMilliseconds: timeoutMilliseconds)
  }
}
