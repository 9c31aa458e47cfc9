import Foundation

/// Ends what a client waits for when the application reports that its network has changed. The connections are then
/// often dead, and nothing tells their sockets. Closing the client ends all waits too.
final class PathWatch: Sendable {
  /// The request began before the network changed, and has not ended since.
  struct ChangedError: Error {}

  /// Something that waits. Releasing it ends the watch.
  final class Wait: Sendable {
    fileprivate let interrupt: @Sendable () -> Void
    private let watch: PathWatch

    fileprivate init(_ watch: PathWatch, interrupt: @escaping @Sendable () -> Void) {
      self.watch = watch
      self.interrupt = interrupt
    }

    deinit { watch.forget(ObjectIdentifier(self)) }
  }

  private struct Entry: Sendable {
    weak var wait: Wait?
  }

  /// The seconds for which a wait continues. On a healthy path a request is answered meanwhile, and the random part
  /// keeps devices that wake together from reconnecting together.
  static let grace = 0.5...1.5

  private let entries = Locked<[ObjectIdentifier: Entry]>([:])
  private let closed = Locked(false)

  var isClosed: Bool { closed.withLock { $0 } }

  func checkOpen() throws {
    if isClosed { throw TidingsError(.closed, "The client is closed.") }
  }

  func add(interrupt: @escaping @Sendable () -> Void) -> Wait {
    let wait = Wait(self, interrupt: interrupt)
    entries.withLock { $0[ObjectIdentifier(wait)] = Entry(wait: wait) }
    if isClosed { interrupt() }
    return wait
  }

  /// Interrupts all waits, now and later.
  func close() {
    closed.withLock { $0 = true }
    for entry in entries.withLock({ Array($0.values) }) { entry.wait?.interrupt() }
  }

  /// Interrupts the present waits that still exist after the grace.
  func reportChange() {
    let present = entries.withLock { Array($0.values) }
    Task {
      try await Task.sleep(for: .seconds(Double.random(in: PathWatch.grace)))
      for entry in present { entry.wait?.interrupt() }
    }
  }

  /// Waits before another attempt. Returns true if a change of the network has ended the wait early.
  @discardableResult
  func pause(for delay: Duration) async throws -> Bool {
    let timer = Task { try await Task.sleep(for: delay) }
    let wait = add { timer.cancel() }
    defer { withExtendedLifetime(wait) {} }
    _ = await withTaskCancellationHandler(operation: { await timer.result }, onCancel: { timer.cancel() })
    try Task.checkCancellation()
    try checkOpen()
    return timer.isCancelled
  }

  private func forget(_ key: ObjectIdentifier) {
    entries.withLock { $0[key] = nil }
  }
}
