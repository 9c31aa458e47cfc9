import Glibc

/// Receives the signals for a node as events of a loop instead of interrupts.
public struct SignalSource: Sendable {
  public enum Signal: Hashable, Sendable {
    case terminate
    case interrupt
    case hangup
  }

  private static let numbers = [SIGTERM, SIGINT, SIGHUP]

  /// Becomes readable when a signal is pending.
  public let descriptor: FileDescriptor

  /// Blocks the signals for the whole process and ignores SIGPIPE. Call it once, before other threads start, because
  /// they inherit the blocked signals.
  public static func open() throws(ReactorError) -> SignalSource {
    SystemCalls.ignoreBrokenPipe()
    try SystemCalls.block(numbers)
    return SignalSource(descriptor: try SystemCalls.openSignals(numbers))
  }

  /// Returns the next pending signal. Call it until it returns nil.
  public func next() -> Signal? {
    switch SystemCalls.nextSignal(descriptor) {
    case SIGTERM: .terminate
    case SIGINT: .interrupt
    case SIGHUP: .hangup
    default: nil
    }
  }

  public func close() { descriptor.close() }

  static func blockInThisThread() {
    do {
      try SystemCalls.block(numbers)
    } catch {
      preconditionFailure("cannot block signals: \(error)")
    }
  }
}
