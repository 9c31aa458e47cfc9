internal import Clocks
internal import Core

/// What the services of protocols do in the turns of an event loop. The reactor runs it in the order of registration, and knows none of them.
struct ProtocolRegistry {
  /// Work that collects during a turn.
  struct Batch {
    let isDue: () -> Bool
    let flush: () -> Void
  }

  /// Requests to the shards. They are sent before the publishes of the turn.
  var requests: [Batch] = []
  /// Responses that wait for live messages. They are written before the streams.
  var responses: [() -> Void] = []
  /// Output of connections that carry other connections. It is written last.
  var carriedOutput: [Batch] = []
  var everySecond: [() -> Void] = []
  var reports: [(inout EdgeReport) -> Void] = []
  /// Called for each connection.
  var gauges: [(Connection, inout ClientGauges) -> Void] = []
  private var timers: [() -> Void] = []

  /// Returns the key to schedule.
  mutating func addTimer(_ fired: @escaping () -> Void) -> TimerKey {
    timers.append(fired)
    return TimerKey(PollToken(kind: EdgeReactor.protocolTimer, SlotKey(index: UInt32(timers.count - 1), generation: 0)).rawValue)
  }

  func timerFired(_ slot: SlotKey) { timers[Int(slot.index)]() }
}

extension [ProtocolRegistry.Batch] {
  var isDue: Bool { contains { $0.isDue() } }

  /// Returns whether any was due.
  @discardableResult func flush() -> Bool {
    var wasDue = false
    for batch in self where batch.isDue() {
      batch.flush()
      wasDue = true
    }
    return wasDue
  }
}
