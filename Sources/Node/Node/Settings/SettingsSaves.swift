internal import Clocks
internal import Core
internal import EdgeKit

/// Delays the response to a settings change until this broker has saved the new settings. After a crash, a single
/// broker starts with its saved copy, and could delete messages under the old retention before it has read the log of
/// shard 0.
final class SettingsSaves {
  private struct Waiter {
    let version: UInt64
    /// The callback, or nil once it has been called.
    var then: (() -> Void)?
  }

  /// The response is sent after this time even if saving fails, because the change is already in force.
  /// `KnowledgeSaver` reports the failure.
  private static let longestWait = TimeSpan.seconds(3)

  private unowned let registry: Registry
  private let savesCopy: Bool
  private var savedVersion: UInt64 = 0
  private var timeout: TimerKey!
  /// One waiter for each scheduled timeout, in the same order.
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
