public import Core

/// Where the lines of a `Log` go.
public protocol LogOutput: Sendable {
  var isTerminal: Bool { get }
  /// Writes one line, unless the output is blocked for longer than `timeout`. Returns whether it did.
  func write(_ line: UnsafeRawBufferPointer, timeout: TimeSpan) -> Bool
}
