public import Core

/// A violated guarantee that the simulation has found.
public struct Violation: Error, Sendable, CustomStringConvertible {
  public var text: String
  /// The simulated time.
  public var at: Instant

  public var description: String { "at \(Double(at.nanoseconds / 1_000_000) / 1000) s: \(text)" }
}
