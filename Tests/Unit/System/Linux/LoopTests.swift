import Clocks
import Core
import Glibc
import Testing

@testable import Hosting
@testable import Linux

@Suite("EventLoop", .timeLimit(.minutes(1)))
struct LoopTests {
  private typealias Application = ScriptedApplication<Int>

  private func makeLoop() throws -> (EventLoop<Application>, Application) {
    let loop = try EventLoop<Application>(index: 0)
    return (loop, Application(loop))
  }

  @Test("A turn reports events, then messages, then timers, then its end")
  func orderWithinATurn() throws {
    let (loop, application) = try makeLoop()
    let pair = try SocketPair()
    defer { pair.close() }
    var story: [String] = []
    application.onStart = {
      story.append("started")
      try! loop.watch(pair.near, PollToken(kind: 1), .connection)
      loop.mailbox.post(1)
      _ = loop.schedule(TimerKey(1), at: loop.runningTime)
    }
    application.onReady = { _, readiness in story.append(readiness.contains(.writable) ? "writable" : "other") }
    application.onMessages = { _ in story.append("mail") }
    application.onExpired = { _ in story.append("timer") }
    application.onTurnEnd = {
      story.append("end")
      loop.stop()
    }
    application.onStop = { story.append("stopped") }
    loop.runFromFirstSleep(application)
    #expect(story == ["started", "writable", "mail", "timer", "end", "end", "stopped"])
    #expect(loop.counters.turns == 1 && loop.counters.events == 1 && loop.counters.timers == 1)
  }

  @Test("Timers expire in order and never early, and can be scheduled again")
  func timers() throws {
    let (loop, application) = try makeLoop()
    var expired: [UInt64] = []
    var early = 0
    var began = RunningInstant.zero
    application.onStart = {
      began = loop.runningTime
      for delay in [9, 3, 6] { _ = loop.schedule(TimerKey(UInt64(delay)), at: began + .milliseconds(delay)) }
      let cancelled = loop.schedule(TimerKey(1), at: began + .milliseconds(1))
      #expect(loop.cancel(cancelled))
    }
    application.onExpired = { key in
      if loop.runningTime < began + .milliseconds(Int(key.rawValue)) { early += 1 }
      expired.append(key.rawValue)
      if key.rawValue == 9 { _ = loop.schedule(TimerKey(12), at: began + .milliseconds(12)) }
      if key.rawValue == 12 { loop.stop() }
    }
    loop.run(application)
    #expect(expired == [3, 6, 9, 12])
    #expect(early == 0)
    // The loop sleeps between the timers. How long it sleeps depends on how busy the machine is.
    #expect(loop.counters.turns < 30 && loop.counters.idleTime > .zero)
  }

  @Test("A pause does not use up the time of a timer")
  func pause() throws {
    let (loop, application) = try makeLoop()
    let began = loop.now
    application.onStart = {
      _ = loop.schedule(TimerKey(1), at: loop.runningTime + .milliseconds(400))
      while loop.readClock() - began < .milliseconds(450) {}
    }
    application.onExpired = { _ in loop.stop() }
    loop.run(application)
    #expect(loop.pausedTime >= .milliseconds(200))
    #expect(loop.now - began >= .milliseconds(600))
  }

  @Test("Unfinished work gets another turn immediately, without a timer, event or message")
  func unfinishedWork() throws {
    let (loop, application) = try makeLoop()
    var turns = 0
    application.onStart = { loop.requestImmediateTurn() }
    application.onTurnEnd = {
      turns += 1
      if turns < 5 { loop.requestImmediateTurn() } else { loop.stop() }
    }
    loop.run(application)
    #expect(turns == 6, "five turns and the last call after stopping")
    #expect(loop.counters.turns == 5)
  }

  @Test("A turn can be requested for a time between two milliseconds, again and again, and does not come early")
  func preciseTurns() throws {
    let (loop, application) = try makeLoop()
    var turns = 0
    var due = Instant.zero
    func request() {
      due = loop.now + TimeSpan(nanoseconds: 200_000)
      loop.requestTurn(at: due)
    }
    application.onStart = request
    application.onTurnEnd = {
      guard turns < 5 else { return }
      #expect(loop.now >= due)
      turns += 1
      if turns < 5 { request() } else { loop.stop() }
    }
    loop.runFromFirstSleep(application)
    #expect(loop.counters.turns == 5 && loop.counters.timers == 0)
  }

  @Test("An event for a closed descriptor is not attributed to a new one with the same number")
  func reusedDescriptors() throws {
    let (loop, application) = try makeLoop()
    var connections = SlotTable<FileDescriptor>()
    let first = try SocketPair()
    let second = try SocketPair()
    defer {
      first.far.close()
      second.far.close()
    }
    var dropped = 0
    var served: [SlotKey] = []
    var heir: SlotKey?
    application.onStart = {
      for pair in [first, second] {
        let key = connections.insert(pair.near)
        try! loop.watch(pair.near, PollToken(kind: 1, key), .connection)
      }
    }
    application.onReady = { token, _ in
      guard connections[token.slot] != nil else {
        dropped += 1
        return
      }
      served.append(token.slot)
      guard heir == nil else { return loop.stop() }
      // The first of the two events of this turn closes both connections and opens a new one, which reuses a descriptor
      // number.
      for key in connections.keys { connections.remove(key)?.close() }
      let fresh = try! SocketPair()
      fresh.far.close()
      let key = connections.insert(fresh.near)
      heir = key
      try! loop.watch(fresh.near, PollToken(kind: 1, key), .connection)
    }
    loop.run(application)
    #expect(dropped == 1)
    #expect(served.count == 2 && served.last == heir)
    for key in connections.keys { connections[key]?.close() }
  }

  @Test("Edge-triggered events are reported once, level-triggered events in every turn")
  func edgesAndLevels() throws {
    let (loop, application) = try makeLoop()
    let edge = try SocketPair()
    let level = try SocketPair()
    defer {
      edge.close()
      level.close()
    }
    var expired = [UInt8: Int]()
    application.onStart = {
      #expect(edge.far.send([1], count: 1) == .bytes(1))
      #expect(level.far.send([1], count: 1) == .bytes(1))
      try! loop.watch(edge.near, PollToken(kind: 1), .readable)
      try! loop.watch(level.near, PollToken(kind: 2), .listener)
    }
    application.onReady = { token, _ in expired[token.kind, default: 0] += 1 }
    application.onTurnEnd = {
      if expired[2] == 3 { loop.unwatch(level.near) }
      loop.requestImmediateTurn()
      if loop.counters.turns == 6 { loop.stop() }
    }
    loop.run(application)
    #expect(expired == [1: 1, 2: 3])
  }

  /// A real listener that reports on the first attempt that there are no free descriptors.
  private final class ExhaustedSource: AcceptSource {
    let listener: TCPListener
    var attempts = 0

    init(_ listener: TCPListener) { self.listener = listener }

    var descriptor: FileDescriptor { listener.descriptor }
    func openReserve() -> FileDescriptor? { nil }
    func close(_ descriptor: FileDescriptor) {}
    func reject(_ connection: FileDescriptor, sending response: [UInt8]) {}

    func accept() -> AcceptResult {
      attempts += 1
      return attempts == 1 ? .outOfDescriptors(.call("accept", EMFILE)) : listener.accept()
    }
  }

  @Test("Without free descriptors, a listener is ignored during the pause, without a busy loop, and then served")
  func pausedListener() throws {
    let (loop, application) = try makeLoop()
    let listener = try TCPListener.listen(newLoopback(), loops: 1)[0]
    defer { listener.close() }
    var acceptor = Acceptor(ExhaustedSource(listener))
    let token = PollToken(kind: 1)
    let resume = TimerKey(1)
    var pausedAt: Instant?
    var turnsWhilePaused = 0
    var acceptedAt: Instant?
    var opened: FileDescriptor?
    defer { opened?.close() }
    application.onStart = {
      try! loop.startAccepting(acceptor, token)
      guard case .pending(let client) = TCPConnector.connect(to: listener.boundAddress) else { return loop.stop() }
      opened = client
    }
    application.onReady = { ready, _ in
      guard ready == token else { return }
      let outcome = loop.accept(&acceptor, resumeKey: resume) { connection, _ in
        acceptedAt = loop.now
        connection.close()
        loop.stop()
      }
      if case .paused = outcome { pausedAt = loop.now }
    }
    application.onTurnEnd = { if acceptor.pausedUntil != nil { turnsWhilePaused += 1 } }
    application.onExpired = { key in
      #expect(key == resume)
      try! loop.resumeAccepting(&acceptor, token)
    }
    loop.run(application)
    let waited = try #require(acceptedAt) - (try #require(pausedAt))
    #expect(waited >= .milliseconds(100))
    #expect(turnsWhilePaused <= 8, "\(turnsWhilePaused) turns during the pause are a busy loop")
    #expect(loop.counters.accepted == 1 && loop.counters.acceptPauses == 1)
  }

  @Test("Threads have the name of their loop, and the clocks advance")
  func threadNames() throws {
    let names = Mailbox<String>(waking: CountingThread())
    let thread = try LoopThread<Application>.start(index: 7) { loop in
      let application = Application(loop)
      application.onStart = {
        names.post(SystemCalls.text(ofFile: "/proc/thread-self/comm") ?? "")
        loop.stop()
      }
      return application
    }
    thread.join()
    var heard: [String] = []
    _ = names.receiveAll(into: &heard)
    #expect(heard == ["loop-7\n"])
    let before = SystemClock.monotonic()
    #expect(SystemClock.monotonic() >= before && before > .zero)
    #expect(SystemClock.wall().milliseconds > 1_700_000_000_000)
  }
}

/// Two connected non-blocking sockets.
struct SocketPair {
  let near: FileDescriptor
  let far: FileDescriptor

  init() throws {
    var ends: [Int32] = [0, 0]
    guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_NONBLOCK.rawValue), 0, &ends) == 0 else {
      throw SystemError.call("socketpair", errno)
    }
    near = FileDescriptor(ends[0])
    far = FileDescriptor(ends[1])
  }

  func close() {
    near.close()
    far.close()
  }
}
