internal import Hosting
internal import Synchronization

/// Counts the steps of one thread, so that other threads can see whether it is stuck.
final class StepCounter: Sendable {
  private static let running = Mutex<[StepCounter]>([])

  private let thread: any MachineThread
  private let name: String
  private let steps = Atomic(0)

  static var runningThreads: [RunningThread] {
    running.withLock { $0.map { RunningThread($0.thread, name: $0.name, steps: $0.steps.load(ordering: .relaxed)) } }
  }

  /// Returns a step that does the same, and is counted until it has ended.
  static func counting(_ step: @escaping () -> Sleep, of thread: any MachineThread, named name: String) -> () -> Sleep {
    let counter = StepCounter(thread, name)
    running.withLock { $0.append(counter) }
    return {
      let sleep = step()
      counter.steps.add(1, ordering: .relaxed)
      if case .ended = sleep { running.withLock { $0.removeAll { $0 === counter } } }
      return sleep
    }
  }

  private init(_ thread: any MachineThread, _ name: String) {
    self.thread = thread
    self.name = name
  }
}
