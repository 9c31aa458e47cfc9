internal import Core

/// A scheduled event.
struct Event {
  enum Kind: UInt8 {
    /// The periodic tick of a broker.
    case brokerTick
    case edgeTick
    /// An edge handles what has arrived, in one turn of its event loop.
    case edgeTurn
    /// A message between nodes arrives. `slot` is its index in the list of messages in flight.
    case arrival
    case diskDone
    /// The journal thread of a broker was idle for a while. `slot` is the number of the last round before.
    case diskIdle
    case readDone
    case publisher
    case subscriber
    case consumer
    /// The operator checks the cluster and does the next step.
    case operatorStep
    /// A broker sends its status to the others. The leader of shard 0 also runs placement.
    case report
    /// A random fault is injected.
    case fault
    case brokerStarts
    case brokerResumes
    case edgeStarts
    /// A drained edge is stopped in order, and started again.
    case edgeStops
    /// Both ends of a link detect that it is down.
    case linkDown
    case partitionEnds
    /// All brokers except the one in `slot` lose power, and the group log of the target is damaged.
    case powerFails
    case diskHeals
    /// The system clock of a broker is corrected.
    case clockCorrected
    /// An MQTT client does its next action.
    case client
    /// A new connection arrives at an edge. `slot` is 1 for MQTT.
    case socketOpens
    /// Bytes of a client arrive at its edge, or the end of the connection does.
    case socketInput
    /// A client reads what its edge has sent.
    case socketOutput
    /// An edge detects that a client has disappeared.
    case socketReset
    /// A member of a topic does its next action.
    case member
    /// A subscriber polls again.
    case poll
    /// The memory of all edges is checked.
    case memoryCheck
    /// A writer or a reader of durable streams does its next action.
    case streamWriter, streamReader
  }

  var time: Instant
  var order: UInt64
  var kind: Kind
  var target: Int32
  var slot: Int32
}

extension Event: Comparable {
  static func < (a: Event, b: Event) -> Bool { a.time == b.time ? a.order < b.order : a.time < b.time }
}

/// The scheduled events, earliest first. Events with the same time keep the order in which they were added.
struct EventQueue {
  private var events = PriorityQueue<Event>()
  private var order: UInt64 = 0

  var isEmpty: Bool { events.isEmpty }
  var nextTime: Instant? { events.first?.time }

  mutating func add(_ kind: Event.Kind, at time: Instant, target: Int = 0, slot: Int = 0) {
    order += 1
    events.add(Event(time: time, order: order, kind: kind, target: Int32(target), slot: Int32(slot)))
  }

  mutating func removeFirst() -> Event { events.removeFirst() }
}
