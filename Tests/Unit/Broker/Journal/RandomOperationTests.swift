import Core
import Journal
import TestSupport
import Testing

/// Random sequences of all operations of a journal, with crashes and full disks.
@Suite struct RandomOperationTests {
  @Test("After random operations and crashes, the log is consistent and nothing durable is missing")
  func randomOperations() throws {
    for seed in seedsToRun(1...400 as ClosedRange<UInt64>) {
      var run = try RandomOperations(seed: seed)
      for _ in 0..<60 where run.problem == nil { try run.step() }
      #expect(run.problem == nil, "seed \(seed): \(run.problem ?? "")")
    }
  }
}

struct RandomOperations: ~Copyable {
  var generator: TestGenerator
  var bench: JournalHarness
  var problem: String?
  var committed: UInt64 = 0
  var clock = 1
  var savedState: HardState
  var askedStates: [HardState] = []
  var seenFacts = 0
  /// The last reported durable offset. Later reports must be higher, even those of writes from before a truncation.
  var lastDurable: UInt64 = 0

  init(seed: UInt64) throws {
    generator = TestGenerator(seed: seed)
    bench = try JournalHarness()
    savedState = HardState()
  }

  var isServing: Bool { bench.log.admission == .accepting || bench.log.admission == .full }
  var last: UInt64 { bench.log.next.value - 1 }
  /// The highest offset that must not be truncated.
  var floor: UInt64 {
    max(committed, bench.log.snapshotOffset?.value ?? 0, bench.snapshot?.value ?? 0, bench.log.first.value - 1, writing)
  }
  var writing: UInt64 = 0

  mutating func step() throws {
    clock += 20 + generator.below(400)
    switch generator.below(36) {
    case 0..<8:
      if isServing { bench.append(count: 1 + generator.below(12), size: 1 + generator.below(400), at: Int64(clock)) }
    case 8..<14:
      bench.runRound(of: 1 + generator.below(3))
    case 14..<16:
      bench.run()
    case 16..<19:
      bench.tick(milliseconds: clock)
    case 19..<21:
      committed = max(committed, min(last, floor + UInt64(generator.below(20))))
      bench.log.note(committed: Offset(committed))
    case 21..<25:
      truncate()
    case 25:
      snapshot()
    case 26:
      bench.log.trim(before: Offset(max(101, bench.log.next.value) - 100), into: &bench.output)
      bench.collect()
    case 27:
      restart()
    case 28:
      if isServing { saveState() }
    case 29:
      bench.disk.capacity = bench.disk.capacity == .max ? bench.disk.used + generator.below(9000) : .max
    case 30:
      bench.disk.defersSyncs.toggle()
    case 31..<33:
      try erase()
    default:
      try crash()
    }
    handleFacts()
  }

  private mutating func truncate() {
    guard isServing, last > floor else { return }
    bench.truncate(from: floor + 1 + UInt64(generator.below(Int(min(last - floor, 40)))))
    lastDurable = bench.log.durable.value
  }

  private mutating func snapshot() {
    let offset = min(committed, bench.log.durable.value)
    guard isServing, !bench.log.isWritingSnapshot, offset > bench.log.snapshotOffset?.value ?? 0 else { return }
    writing = offset
    bench.log.writeSnapshot(Snapshot(offset: Offset(offset), body: Bytes("state at \(offset)")), into: &bench.output)
    bench.collect()
  }

  /// Erases some of the entries that the older snapshot contains.
  private mutating func erase() throws {
    let last = min(bench.log.snapshotOffset ?? .zero, bench.log.durable).value
    guard isServing, !isRestarting, last >= bench.log.first.value else { return }
    let divisor = UInt64(1 + generator.below(3))
    _ = try bench.erase(in: bench.log.first.value...last, merging: divisor < 3) { $0 / 3 % divisor == 0 }
  }

  private mutating func saveState() {
    let state = HardState(term: UInt64(clock), vote: generator.below(2) == 0 ? nil : NodeID(5))
    askedStates.append(state)
    bench.log.saveHardState(state, into: &bench.output)
    bench.collect()
  }

  private mutating func restart() {
    guard isServing || bench.log.admission == .damaged(.unfinishedReset), !isRestarting else { return }
    let base = generator.below(3) == 0 ? 0 : UInt64(generator.below(300))
    var snapshot: Snapshot?
    if base > 0 || generator.below(2) == 0 {
      let offset = base + UInt64(generator.below(3) * generator.below(12))
      if offset > 0 { snapshot = Snapshot(offset: Offset(offset), body: Bytes("state from elsewhere")) }
    }
    let state = generator.below(2) == 0 ? askedStates.last ?? savedState : HardState(term: UInt64(clock), vote: nil)
    askedStates.append(state)
    committed = max(base, snapshot?.offset.value ?? 0)
    writing = 0
    lastDurable = base
    wasRefused = false
    bench.restart(after: base, snapshot: snapshot, hardState: state, freeBytes: generator.below(2) << 20)
  }

  var isRestarting: Bool { bench.alternatives.contains { $0.damage == .unfinishedReset } && !wasRefused }
  private var wasRefused = false

  private mutating func handleFacts() {
    for fact in bench.facts {
      switch fact {
      case .durable(let offset):
        if offset.value <= lastDurable || offset >= bench.log.next {
          problem = "durable \(offset) after \(lastDurable)"
        }
        lastDurable = offset.value
      case .hardStateSaved(let state):
        savedState = state
        askedStates.removeFirst((askedStates.firstIndex(of: state) ?? -1) + 1)
      case .resetFailed: wasRefused = true
      case .resetDone: wasRefused = false
      case .snapshotFailed: writing = 0
      case .failed(let error): problem = "\(error)"
      case .full, .spaceAvailable, .snapshotWritten, .hardStateFailed, .divergenceFailed, .trimmed, .erased,
        .indexingFailed,
        .erasingFailed:
        break
      }
    }
    bench.facts = []
  }

  private mutating func crash() throws {
    try bench.runPart(generator.below(9))
    let seed = UInt64(generator.below(1 << 30))
    problem = bench.problemAfterCrash(seed: seed)
    guard problem == nil else { return }
    var random = TestGenerator(seed: seed)
    bench.disk.crash(&random)
    let alternatives = bench.alternatives
    bench.disk.capacity = .max
    wasRefused = false
    try bench.reopen()
    if case .found(let state) = bench.hardState, state == savedState || askedStates.contains(state) {
      savedState = state
      askedStates = []
    } else {
      problem = "found \(bench.hardState) instead of \(savedState) or \(askedStates)"
    }
    writing = 0
    lastDurable = bench.log.durable.value
    guard isServing else { return restart() }
    let found = try bench.readAll()
    bench.base = bench.log.first.value - 1
    bench.snapshot = bench.log.snapshotOffset
    bench.appended = found
    if bench.foundCommitted > bench.log.durable { problem = "committed \(bench.foundCommitted)" }
    if bench.foundCommitted.value > committed, alternatives.isEmpty {
      problem = "committed \(bench.foundCommitted) of \(committed)"
    }
    committed = max(bench.foundCommitted.value, bench.foundSnapshot?.offset.value ?? 0)
    bench.log.note(committed: Offset(committed))
  }
}
