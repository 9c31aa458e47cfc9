public import Core

/// Statistics of a loop since its creation. Only the loop's own thread reads them.
public struct EventLoopCounters: Hashable, Sendable {
  public var turns = 0
  public var events = 0
  public var messages = 0
  public var timers = 0
  public var accepted = 0
  /// How often accepting was paused because there were no free descriptors or no memory.
  public var acceptPauses = 0
  /// Connections that were closed immediately, because there was no free descriptor to serve them.
  public var rejected = 0
  public var busyTime = TimeSpan.zero
  public var idleTime = TimeSpan.zero

  public init() {}
}
