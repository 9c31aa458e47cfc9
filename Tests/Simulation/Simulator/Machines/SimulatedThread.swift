internal import Core
internal import Hosting

/// A thread of a node. Each of its steps is an event of the simulation, after a random delay, so the threads of a node
/// interleave differently in each run. A thread that uses the disk waits for it before the step, and any thread waits
/// for its syncs after it. Only the steps of event loops take time themselves, a little for each look at the clock.
final class SimulatedThread: Poller, @unchecked Sendable {
  let name: String
  private let process: SimulatedProcess
  private var begin: (() -> () -> Sleep)?
  private var step: (() -> Sleep)?
  private var dueAt: Instant?
  private var alarmAt: Instant?
  private var pending: [PollEvent] = []
  private var storage = UnsafeMutableBufferPointer<PollEvent>.allocate(capacity: 16)
  private(set) var events = UnsafeBufferPointer<PollEvent>(start: nil, count: 0)
  private let usesDisk: Bool
  private let timeOfWork: TimeSpan
  /// Of the running step, and of all.
  private var stepTime = TimeSpan.zero
  private(set) var processorTime = TimeSpan.zero
  /// When the work and the syncs of the last step end.
  private var stepEndsAt = Instant.zero
  private var isWaitingForHungDisk = false
  private var steps = 0
  /// It makes no step while this is set, as if it were in an endless loop.
  var isStuck = false
  /// It makes no step before this time. See `SlowJobs`.
  var heldUntil = Instant.zero
  /// It loses its processor within a step that has input, after so many further looks at the clock. `meanwhile` runs
  /// at that moment.
  var preemption: (looks: Int, span: TimeSpan, meanwhile: () -> Void)?

  init(named name: String, in process: SimulatedProcess) {
    self.name = name
    self.process = process
    usesDisk = name.hasPrefix("journal") || name == "disk-probe"
    timeOfWork = name.hasPrefix("loop") ? process.cluster.plan.sizes.timeOfWork : .zero
  }

  deinit { storage.deallocate() }

  private var cluster: SimulatedCluster { process.cluster }

  func start(_ begin: @escaping @Sendable () -> () -> Sleep) {
    self.begin = begin
    wake()
  }

  var running: RunningThread? { step == nil ? nil : RunningThread(self, name: name, steps: steps) }

  /// Returns how long the step has taken before this look at the clock.
  func work() -> TimeSpan {
    if preemption != nil, !events.isEmpty { preemptIfDue() }
    defer {
      stepTime.nanoseconds += timeOfWork.nanoseconds
      processorTime.nanoseconds += timeOfWork.nanoseconds
    }
    return stepTime
  }

  private func preemptIfDue() {
    preemption?.looks -= 1
    // The main thread of a stopping node waits for this thread, which the simulation cannot do from within its step.
    guard let (looks, span, meanwhile) = preemption, looks < 0, !process.isAskedToStop, !cluster.hasPreemptedThread
    else { return }
    preemption = nil
    cluster.log("\(name) of \(process.computer.name) loses its processor for \(span.milliseconds) ms")
    cluster.hasPreemptedThread = true
    process.runningThread = nil
    stepEndsAt = cluster.now + span + .microseconds(1)
    meanwhile()
    cluster.waitWithinStep(span)
    process.runningThread = self
    cluster.hasPreemptedThread = false
  }

  func wake() { schedule(after: .zero) }

  func wake(after span: TimeSpan) {
    let alarm = cluster.now + stepTime + span
    alarmAt = alarm
    schedule(after: alarm - cluster.now)
  }

  func join() { while begin != nil || step != nil { runStep() } }

  func end() {
    begin = nil
    step = nil
    preemption = nil
  }

  func watch(_ descriptor: FileDescriptor, _ token: PollToken, _ interest: Interest) {
    process.sockets[descriptor.rawValue]?.watch(by: Watcher(thread: self, token: token))
  }

  func unwatch(_ descriptor: FileDescriptor) { process.sockets[descriptor.rawValue]?.watch(by: nil) }

  /// As in Linux, a turn gets one event for each socket.
  fileprivate func report(_ event: PollEvent) {
    if let index = pending.firstIndex(where: { $0.token.rawValue == event.token.rawValue }) {
      pending[index] = PollEvent(event.token, pending[index].readiness.union(event.readiness))
    } else {
      pending.append(event)
    }
    wake()
  }

  private func schedule(after span: TimeSpan) {
    guard process.isAlive else { return }
    var due = cluster.now + process.computer.realTime(of: span)
    if let dueAt, dueAt <= due + .milliseconds(usesDisk ? 1 : 0) { return }
    var microseconds = 5 + cluster.random.below(40)
    if usesDisk {
      due = max(due, process.computer.diskStalledUntil)
      microseconds = (200 + cluster.random.below(600)) * process.computer.diskTimeTenths / 10
    } else if cluster.random.below(1000) < cluster.plan.lateThreadsPerThousand {
      microseconds *= 500
    }
    due = max(due, process.pausedUntil, stepEndsAt) + TimeSpan(nanoseconds: Int64(microseconds) * 1000)
    if let dueAt, dueAt <= due { return }
    dueAt = due
    cluster.at(due) { [self, due] in if dueAt == due { run() } }
  }

  private func run() {
    dueAt = nil
    guard process.isAlive else { return }
    guard !process.isPaused, cluster.now >= stepEndsAt else { return wake() }
    if heldUntil > cluster.now, cluster.injectsFaults {
      return schedule(after: min(heldUntil - cluster.now, .milliseconds(100)))
    }
    let computer = process.computer
    if isStuck || (computer.isDiskHung && (usesDisk || isWaitingForHungDisk)) {
      return schedule(after: .milliseconds(200))
    }
    let disk = computer.disk
    let before = disk.syncCount
    runStep()
    let syncs = Int64(disk.syncCount - before)
    stepEndsAt = cluster.now + stepTime + TimeSpan(nanoseconds: syncs * computer.syncTime.nanoseconds)
    if name.hasPrefix("loop") { computer.syncsOfEventLoops += syncs }
    isWaitingForHungDisk = syncs > 0 && computer.isDiskHung
    if process.computer.process === process, process.computer.disk.isOff { cluster.diskStopped(on: process.computer) }
  }

  func runStep() {
    process.computer.disk.currentThread = name
    steps += 1
    stepTime = .zero
    let outer = exchange(&process.runningThread, with: self)
    defer { process.runningThread = outer }
    if let begin = begin.take() { step = begin() }
    if pending.count > storage.count { exchange(&storage, with: .allocate(capacity: 2 * pending.count)).deallocate() }
    events = UnsafeBufferPointer(rebasing: storage[..<storage.initialize(fromContentsOf: pending)])
    pending.removeAll(keepingCapacity: true)
    // The step can end the process, which releases it.
    guard let current = step else { return }
    switch current() {
    case .untilWoken: break
    case .atMost(let span): schedule(after: cluster.now + stepTime + span - cluster.now)
    case .ended: step = nil
    }
    if let alarmAt, alarmAt > cluster.now { schedule(after: alarmAt - cluster.now) }
  }
}

/// The thread that watches a socket, and as what.
struct Watcher {
  let thread: SimulatedThread
  let token: PollToken

  func report(_ readiness: Readiness) { thread.report(PollEvent(token, readiness)) }
}

/// A socket of a process.
protocol Watchable: AnyObject {
  /// As in Linux, the watcher also learns what has already happened to the socket.
  func watch(by watcher: Watcher?)
  func processEnded()
}
