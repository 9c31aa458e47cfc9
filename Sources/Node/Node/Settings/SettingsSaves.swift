internal import Clocks
internal import Core
internal import EdgeKit

/// Delays the answer to a change until this broker has saved its copy. If it is the only one, it starts with that copy
/// after a crash, and could delete by the old retention before it has read the log of shard 0.
final class SettingsSaves {
  private struct Waiter {
    let version: UInt64
    /// Nil once it has been called.
    var then: (() -> Void)?
  }

  /// The change is in force even if the disk takes no copy. `KnowledgeSaver` reports that.
  private static let longestWait = TimeSpan.seconds(3)

  private unowned let registry: Registry
  private let savesCopy: Bool
  private var savedVersion: UInt64 = 0
  private var timeout: TimerKey!
  /// One for each scheduled timeout, in their order.
  private var waiters: [Waiter] = []

  init(_ registry: Registry, _ plan: NodePlan) {
    self.registry = registry
    savesCopy = plan.store != nil
    timeout = registry.addTimer { [unowned self] in
      let oldest = waiters.removeFirst()
      oldest.then?()
    }
  }

  func wait(for version: UInt64, then: @escaping () -> Void) {
    guard savesCopy, savedVersion < version else { return then() }
    waiters.append(Waiter(version: version, then: then))
    registry.edge.schedule(timeout, after: Self.longestWait)
  }

  func saved(_ version: UInt64) {
    savedVersion = version
    for index in waiters.indices where waiters[index].version <= version {
      let then = waiters[index].then.take()
      then?()
    }
  }
}
