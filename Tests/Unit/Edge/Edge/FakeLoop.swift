import Clocks
import Core
import Edge
import EdgeKit
import Testing

@testable import Hosting
@testable import Linux

/// An event loop for tests: a real poller with real sockets, and a clock that only tests advance.
final class FakeLoop: EdgeHost, SocketHost {
  private(set) var instant = Instant.zero + .seconds(1000)
  private(set) var runningTime = RunningInstant.zero + .seconds(1000)
  private(set) var wallTime = WallTime(milliseconds: 1_760_000_000_000)
  private let poller: EPoller
  private var timers: TimerWheel
  private var mustNotSleep = false
  private(set) var watchedCount = 0

  init() throws(SystemError) {
    poller = try EPoller.make(named: "test")
    timers = TimerWheel(now: runningTime)
  }

  /// The clients of this loop, and of others that share it.
  var clientCounts = SharedClientCounts()

  func changeClientCount(_ count: ClientCount, by change: Int) -> Int { clientCounts.change(count, by: change) }

  /// What the process seems to take.
  var residentSize = 0

  func residentBytes() -> Int { residentSize }
  /// What its container seems to be charged for.
  var containerSize: Int?

  func containerBytes(ifLimitedTo limit: Int) -> Int? { containerSize }
  private(set) var memoryReleases = 0
  func releaseFreeMemory() { memoryReleases += 1 }

  private var generator = SeededGenerator(seed: 7)

  /// How long all work between two looks at the clock seems to take.
  var timeOfWork = TimeSpan.zero
  private var workClock = Instant.zero

  func readClock() -> Instant {
    workClock = workClock + timeOfWork
    return workClock
  }

  func randomNumber() -> UInt64 { generator.next() }

  func watch(_ socket: ClientSocket, for connection: PollToken) -> Bool {
    watchedCount += 1
    return (try? poller.watch(FileDescriptor(socket.rawValue), connection, .connection)) != nil
  }

  private(set) var receivedBytes = 0

  func receive(from socket: ClientSocket, into target: UnsafeMutableRawBufferPointer) -> ClientInput {
    switch FileDescriptor(socket.rawValue).receive(into: target.baseAddress!, count: target.count) {
    case .bytes(let count):
      receivedBytes += count
      return .bytes(count, mayHaveMore: count == target.count)
    case .wouldBlock: return .wouldBlock
    case .closed: return .closed
    case .failed: return .failed
    }
  }

  func send(_ bytes: UnsafeRawPointer, count: Int, to socket: ClientSocket) -> IOResult {
    FileDescriptor(socket.rawValue).send(bytes, count: count)
  }

  func send(parts: UnsafePointer<OutputPart>, count: Int, to socket: ClientSocket) -> IOResult {
    FileDescriptor(socket.rawValue).send(parts, count: count)
  }

  func finishSending(_ socket: ClientSocket) { FileDescriptor(socket.rawValue).finishSending() }
  func unacknowledgedBytes(of socket: ClientSocket) -> Int { FileDescriptor(socket.rawValue).unacknowledgedBytes }

  /// A pair of local sockets keeps even what the client's kernel would have, so most tests do not count it.
  var countsSockets = false

  func bufferedBytes(of socket: ClientSocket) -> Int { countsSockets ? unacknowledgedBytes(of: socket) : 0 }

  func close(_ socket: ClientSocket, discardsOutput: Bool) {
    watchedCount -= 1
    poller.unwatch(FileDescriptor(socket.rawValue))
    FileDescriptor(socket.rawValue).close()
  }

  func schedule(_ key: TimerKey, at deadline: RunningInstant) -> TimerID { timers.schedule(key, at: deadline) }
  func cancel(_ timer: TimerID) { timers.cancel(timer) }
  func requestImmediateTurn() { mustNotSleep = true }

  var timerCount: Int { timers.count }

  func move(by span: TimeSpan) { move(by: span, running: span) }
  func pause(for span: TimeSpan) { move(by: span, running: min(span, RunningClock.longestStep)) }

  private func move(by span: TimeSpan, running: TimeSpan) {
    runningTime = runningTime + running
    instant = instant + span
    wallTime.milliseconds += Int64(span.milliseconds)
    timers.advance(to: runningTime)
  }

  /// Returns whether the last turn requested another one, and resets the request.
  func consumeWake() -> Bool {
    defer { mustNotSleep = false }
    return mustNotSleep
  }

  /// Delivers the socket events and timers that are due. Returns false if there were none.
  func events(ready: (PollToken, SocketEvents) -> Void, expired: (TimerKey) -> Void) -> Bool {
    poller.wait(milliseconds: 0)
    let count = poller.events.count
    for event in poller.events { ready(event.token, SocketEvents(rawValue: event.readiness.rawValue)) }
    var timersDue = 0
    while let key = timers.popDue() {
      timersDue += 1
      expired(key)
    }
    return count + timersDue > 0
  }
}

/// Counts clients, as a node does over all its event loops.
final class SharedClientCounts {
  private var counts = [Int](repeating: 0, count: ClientCount.allCases.count)

  subscript(count: ClientCount) -> Int { counts[count.rawValue] }

  func change(_ count: ClientCount, by change: Int) -> Int {
    counts[count.rawValue] += change
    return counts[count.rawValue]
  }
}
