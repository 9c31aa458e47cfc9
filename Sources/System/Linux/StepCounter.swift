internal import Glibc
internal import Hosting
internal import Synchronization

/// Counts the steps of one thread, so that other threads can see whether it is stuck.
final class StepCounter: Sendable {
  private static let changes = Atomic(0)
  private static let running = Mutex<[StepCounter]>([])
  /// The thread-local key for the calling thread's counter, which `running` keeps alive.
  private static let key: pthread_key_t = {
    var key = pthread_key_t()
    let failure = pthread_key_create(&key, nil)
    precondition(failure == 0, "a process has room for a thousand keys")
    return key
  }()

  private let thread: any MachineThread
  private let name: String
  private let steps = Atomic(0)

  /// This thread's own copy of `running`. Each event loop looks at all threads once a second, and must not wait for a
  /// lock whose holder has lost its processor.
  private let copy = Mutex<(changes: Int, counters: [StepCounter])>((0, []))

  static var runningThreads: [RunningThread] {
    let own = pthread_getspecific(key).map { Unmanaged<StepCounter>.fromOpaque($0).takeUnretainedValue() }
    let counters = own?.currentCopy() ?? running.withLock { $0 }
    return counters.map { RunningThread($0.thread, name: $0.name, steps: $0.steps.load(ordering: .relaxed)) }
  }

  private func currentCopy() -> [StepCounter] {
    copy.withLock { copy in
      let changes = Self.changes.load(ordering: .acquiring)
      if copy.changes != changes { copy = (changes, Self.running.withLock { $0 }) }
      return copy.counters
    }
  }

  /// Returns a step that does the same, and is counted until it has ended. Call it on the thread itself.
  static func counting(_ step: @escaping () -> Sleep, of thread: any MachineThread, named name: String) -> () -> Sleep {
    let counter = StepCounter(thread, name)
    running.withLock { $0.append(counter) }
    changes.add(1, ordering: .releasing)
    pthread_setspecific(key, Unmanaged.passUnretained(counter).toOpaque())
    return {
      let sleep = step()
      counter.steps.add(1, ordering: .relaxed)
      if case .ended = sleep {
        pthread_setspecific(key, nil)
        running.withLock { $0.removeAll { $0 === counter } }
        changes.add(1, ordering: .releasing)
        counter.copy.withLock { $0.counters = [] }
      }
      return sleep
    }
  }

  /// Records that the calling thread is making progress within a long step.
  static func noteProgress() {
    guard let counter = pthread_getspecific(key) else { return }
    Unmanaged<StepCounter>.fromOpaque(counter).takeUnretainedValue().steps.add(1, ordering: .relaxed)
  }

  private init(_ thread: any MachineThread, _ name: String) {
    self.thread = thread
    self.name = name
  }
}
