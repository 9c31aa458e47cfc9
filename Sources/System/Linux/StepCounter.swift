internal import Glibc
internal import Hosting
internal import Synchronization

/// Counts the steps of one thread, so that other threads can see whether it is stuck.
final class StepCounter: Sendable {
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

  static var runningThreads: [RunningThread] {
    running.withLock { $0.map { RunningThread($0.thread, name: $0.name, steps: $0.steps.load(ordering: .relaxed)) } }
  }

  /// Returns a step that does the same, and is counted until it has ended. Call it on the thread itself.
  static func counting(_ step: @escaping () -> Sleep, of thread: any MachineThread, named name: String) -> () -> Sleep {
    let counter = StepCounter(thread, name)
    running.withLock { $0.append(counter) }
    pthread_setspecific(key, Unmanaged.passUnretained(counter).toOpaque())
    return {
      let sleep = step()
      counter.steps.add(1, ordering: .relaxed)
      if case .ended = sleep {
        pthread_setspecific(key, nil)
        running.withLock { $0.removeAll { $0 === counter } }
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
