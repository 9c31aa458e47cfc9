/// Work on a large state that would block an event loop. The replica's owner gets it from `removeBackgroundWork`, runs
/// it on another thread, and then passes it to `finish`.
public protocol BackgroundWork: AnyObject, Sendable {
  /// Whether it computes the child of a split. Publishers wait for that, so it must not wait for other work.
  var isForChild: Bool { get }
  func run()
  /// Marks the work as done. Only the replica calls this, on its event loop.
  func markDone()
}

/// A value that is computed from copies of the state, which nothing else changes.
///
/// The other thread uses only `work` and `result`, and the event loop reads the result only after the message that
/// `run` has returned. That makes `@unchecked Sendable` correct.
final class Computation<Value>: BackgroundWork, @unchecked Sendable {
  let isForChild: Bool
  private var work: (() -> Value)?
  private var result: Value?
  private(set) var isDone = false

  init(isForChild: Bool = false, _ work: @escaping () -> Value) {
    self.isForChild = isForChild
    self.work = work
  }

  /// The copies are released here too, which can take as long as the work.
  func run() { result = work.take()?() }

  func markDone() { isDone = true }

  /// Nil until it is done. The result is moved, so that this object does not keep old pages of a state.
  func removeResult() -> Value? { isDone ? result.take() : nil }
}

extension ReplicaStore {
  /// Computes a value at once if the state is small, and otherwise in the background. Pass `bytes` if the work is on a
  /// state other than the replica's own.
  func compute<Value>(bytes: Int? = nil, _ work: @escaping () -> Value) -> Computation<Value> {
    let computation = Computation(work)
    if (bytes ?? stateBytes) > largestStateInTurn {
      backgroundWork.append(computation)
    } else {
      computation.run()
      computation.markDone()
    }
    return computation
  }

  /// Frees an old state, which can have hundreds of thousands of allocations.
  func discard<Value>(_ value: Value) { _ = compute { withExtendedLifetime(value) {} } }
}
