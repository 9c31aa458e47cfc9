import Clocks
import Core
import Glibc
import Synchronization

@testable import Hosting
@testable import Linux

/// A random number generator that returns the same numbers in each run with the same seed.
struct TestGenerator: RandomNumberGenerator {
  private var state: UInt64
  init(seed: UInt64) { state = seed }

  mutating func next() -> UInt64 {
    state &+= 0x9e37_79b9_7f4a_7c15
    var mixed = state
    mixed = (mixed ^ (mixed >> 30)) &* 0xbf58_476d_1ce4_e5b9
    mixed = (mixed ^ (mixed >> 27)) &* 0x94d0_49bb_1331_11eb
    return mixed ^ (mixed >> 31)
  }

  mutating func below(_ bound: Int) -> Int { Int(next() % UInt64(bound)) }
}

/// An application made of closures, for tests that need only a part of a loop.
final class ScriptedApplication<MailboxMessage: Sendable>: EventLoopApplication {
  let loop: EventLoop<ScriptedApplication>
  var onStart: () -> Void = {}
  var onReady: (PollToken, Readiness) -> Void = { _, _ in }
  var onExpired: (TimerKey) -> Void = { _ in }
  var onMessages: ([MailboxMessage]) -> Void = { _ in }
  var onTurnEnd: () -> Void = {}
  var onStop: () -> Void = {}

  init(_ loop: EventLoop<ScriptedApplication>) { self.loop = loop }

  func started(on loop: EventLoop<ScriptedApplication>) { onStart() }
  func ready(_ token: PollToken, _ readiness: Readiness) { onReady(token, readiness) }
  func expired(_ timer: TimerKey) { onExpired(timer) }
  func received(_ mail: inout [MailboxMessage]) { onMessages(mail) }
  func turnEnded() { onTurnEnd() }
  func stopped() { onStop() }
}

/// A thread that never runs, and counts how often it is woken.
final class CountingThread: MachineThread {
  private let count = Atomic(0)

  func start(_ begin: @escaping @Sendable () -> () -> Sleep) {}
  func wake() { count.add(1, ordering: .relaxed) }
  func join() {}
  func takeWakeUps() -> Int { count.exchange(0, ordering: .relaxed) }
}

extension EventLoop {
  convenience init(index: Int) throws {
    let poller = try EPoller.make(named: "test")
    self.init(index: index, machine: LinuxMachine(), poller: poller, mailbox: Mailbox(waking: poller))
  }

  /// Runs the loop on the calling thread.
  func run(_ application: Application) { (poller as! EPoller).run(begin(application)) }

  /// The first turn of a loop does not wait for anything. This leaves it out.
  func runFromFirstSleep(_ application: Application) {
    let step = begin(application)
    var hasSlept = false
    (poller as! EPoller).run { exchange(&hasSlept, with: true) ? step() : self.beginSleep() }
  }
}

/// An event loop on a thread of its own.
struct LoopThread<Application: EventLoopApplication> {
  let mailbox: Mailbox<Application.MailboxMessage>
  let join: () -> Void

  static func start(index: Int, making make: @escaping @Sendable (EventLoop<Application>) -> Application) throws
    -> LoopThread
  {
    let poller = try EPoller.make(named: "loop-\(index)")
    let mailbox = Mailbox<Application.MailboxMessage>(waking: poller)
    try poller.start {
      let loop = EventLoop<Application>(index: index, machine: LinuxMachine(), poller: poller, mailbox: mailbox)
      return loop.begin(make(loop))
    }
    return LoopThread(mailbox: mailbox, join: poller.join)
  }
}

private let usedAddresses = Atomic(0)

/// An IP address that no other test uses, so that a port stays free after it was closed.
func newLoopback() -> SocketAddress {
  let number = usedAddresses.add(1, ordering: .relaxed).newValue
  return .v4(127, 2, UInt8(truncatingIfNeeded: number >> 8), UInt8(truncatingIfNeeded: number), port: 0)
}

func milliseconds(_ count: Int) -> Instant { .zero + .milliseconds(count) }
