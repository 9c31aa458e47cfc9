/// Settings for a new loop.
public struct ReactorSettings: Hashable, Sendable {
  /// The first part of the thread's name. The loop's index is appended. Linux keeps only 15 bytes.
  public var threadName = "reactor"
  /// The number of timers to allocate memory for at the start.
  public var timerCapacity = 1024

  public init() {}
}
