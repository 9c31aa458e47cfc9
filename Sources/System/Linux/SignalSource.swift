public import Core
import Glibc
public import Hosting

/// Receives the signals for a node as events of a loop instead of interrupts.
public struct SignalSource: Sendable {
  private static let numbers = [SIGTERM, SIGINT, SIGHUP]

  /// Becomes readable when a signal is pending.
  public let descriptor: FileDescriptor

  /// Blocks the signals for the whole process and ignores SIGPIPE. Call it once, before other threads start, because
  /// they inherit the blocked signals.
  public static func open() throws(SystemError) -> SignalSource {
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

  /// Returns the next signal, or nil if none arrives in this time.
  public func next(within span: TimeSpan) -> Signal? {
    var entry = pollfd(fd: descriptor.rawValue, events: Int16(POLLIN), revents: 0)
    return poll(&entry, 1, Int32(clamping: span.milliseconds)) > 0 ? next() : nil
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
