internal import Clocks
internal import Core
internal import EdgeKit

/// Delays the answer to a change until this broker has saved its copy. If it is the only one, it starts with that copy
/// after a crash, and could delete by the old retention before it has read the log of shard 0.
final class SettingsSaves {
  private struct Waiter {
    let version: UInt64
    let deadline: Instant
    let then: () -> Void
  }

  private static let interval = TimeSpan.milliseconds(10)
  /// The change is in force even if the disk takes no copy. `SettingsService` reports that.
  private static let longestWait = TimeSpan.seconds(3)

  private unowned let registry: Registry
  private let plan: NodePlan
  private var timer: TimerKey!
  private var waiters: [Waiter] = []

  init(_ registry: Registry, _ plan: NodePlan) {
    self.registry = registry
    self.plan = plan
    timer = registry.addTimer { [unowned self] in check() }
  }

  func wait(for version: UInt64, then: @escaping () -> Void) {
    add(Waiter(version: version, deadline: registry.edge.now + Self.longestWait, then: then))
  }

  private func add(_ waiter: Waiter) {
    let isUnsaved = plan.store != nil && plan.settings.savedVersion < waiter.version
    guard isUnsaved, registry.edge.now < waiter.deadline else { return waiter.then() }
    if waiters.isEmpty { registry.edge.schedule(timer, after: Self.interval) }
    waiters.append(waiter)
  }

  private func check() {
    for waiter in exchange(&waiters, with: []) { add(waiter) }
  }
}
