internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

enum TraceLimits {
  /// The maximum number of traces. Beyond it, a new trace replaces one that has ended, or is refused.
  static let traces = 8
  static let usualDuration = TimeSpan.seconds(300)
  static let duration = TimeSpan.seconds(3600)
  /// How long the events remain after the end.
  static let retention = TimeSpan.seconds(3600)
  /// An event loop keeps this many events of a trace, and records no more in a second.
  static let events = 1000
  static let payloadBytes = 128
  /// How many subscribers per event loop a trace follows in shared streams.
  static let subscribers = 100
  /// The maximum length of a client identifier, a user or an address.
  static let nameBytes = 1024
  /// The event loops in a cursor.
  static let loops = 4096
}

/// What an administrator wants to see. An empty name selects all clients.
struct TraceRequest: Coded {
  var id: UInt64
  var client = Bytes()
  var user = ""
  /// An address or a range.
  var address = ""
  var topic: Filter?
  var started: WallTime
  var milliseconds = TraceLimits.usualDuration.milliseconds

  static let blanks = [TraceRequest(id: 0, started: .blank)]

  func coded(by c: Coder) -> TraceRequest {
    TraceRequest(
      id: c.number(id), client: c.text(client, atMost: TraceLimits.nameBytes),
      user: c.text(user, atMost: TraceLimits.nameBytes), address: c.text(address, atMost: TraceLimits.nameBytes),
      topic: c.optional(topic), started: c.value(started),
      milliseconds: c.number(milliseconds, atMost: TraceLimits.duration.milliseconds))
  }

  var namesClients: Bool { !client.isEmpty || !user.isEmpty || !address.isEmpty }
}

/// One thing that a traced client did, or that happened to it.
struct TraceEvent: Coded {
  enum Kind: UInt8 { case connected, subscribed, unsubscribed, published, delivered, refused, disconnected }

  var key = EventKey.blank
  let kind: Kind
  let client: ClientDescription
  var topic = ""
  /// The size of a message, and its start if that is text.
  var bytes: Int?
  var payload = ""
  var reason = ""
  var detail = ""

  static let blanks = [TraceEvent(kind: .connected, client: .blank)]

  func coded(by c: Coder) -> TraceEvent {
    TraceEvent(
      key: c.value(key), kind: c.choice(kind), client: c.value(client),
      topic: c.text(topic, atMost: Refusal.topicBytes), bytes: c.optional(bytes, blank: 0) { c.number($0) },
      payload: c.text(payload, atMost: TraceLimits.payloadBytes),
      reason: c.text(reason, atMost: Refusal.detailBytes), detail: c.text(detail, atMost: Refusal.detailBytes))
  }
}

/// One trace on one event loop.
final class Trace {
  let request: TraceRequest
  let endsAt: Instant
  private let range: AddressRange?
  private(set) var events = Queue<TraceEvent>()
  /// The number of events that were not recorded, or were evicted by newer ones.
  private(set) var dropped = 0
  private var second = (endsAt: Instant.zero, events: 0)
  /// The selected clients that may be members of shared streams.
  var subscribers: [SlotKey] = []

  init(_ request: TraceRequest, at now: Instant) {
    self.request = request
    endsAt = now + .milliseconds(request.milliseconds)
    range = AddressRange(request.address)
  }

  func selects(_ client: Client) -> Bool {
    range?.contains(client.address) ?? true && (request.user.isEmpty || request.user == client.access.identity.user)
      && (request.client.isEmpty || request.client == client.session.status(of: client).name)
  }

  /// Like `selects(_:)` for a client. Names in a description are truncated, so the wanted names are truncated too.
  func selects(_ client: ClientDescription) -> Bool {
    let wanted = ClientDescription(name: request.client, user: request.user, address: .unknown)
    return range?.contains(client.address) ?? true && ["", client.user].contains(wanted.user)
      && ["", client.name].contains(wanted.name)
  }

  func selects(topic: UnsafeRawBufferPointer) -> Bool { request.topic?.matches(topic) ?? true }

  /// Whether a topic can match both this filter and that of the trace.
  func selects(filter: Bytes) -> Bool {
    guard let own = request.topic?.bytes else { return true }
    func levels(_ filter: Bytes) -> [ArraySlice<UInt8>] {
      filter.array.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
    }
    let one = levels(own)
    let other = levels(filter)
    let any = [UInt8(ascii: "+")][...]
    let rest = [UInt8(ascii: "#")][...]
    guard !filter.isEmpty, own.withUnsafeBytes(Topic.isSystem) == filter.withUnsafeBytes(Topic.isSystem) else {
      return false
    }
    for (a, b) in zip(one, other) {
      if a == rest || b == rest { return true }
      if a != b, a != any, b != any { return false }
    }
    // `a/#` also matches `a`.
    return one.count == other.count || (one.count > other.count ? one[other.count] : other[one.count]) == rest
  }

  /// Records an event. Above the rate limit, the event is only counted and never constructed.
  func add(_ event: @autoclosure () -> TraceEvent, _ edge: EdgeContext) {
    if edge.now >= second.endsAt { second = (edge.now + .seconds(1), 0) }
    second.events += 1
    guard second.events <= TraceLimits.events else { return dropped += 1 }
    var event = event()
    // Pages rely on times that never go back.
    let last = events.last?.key ?? .blank
    event.key = EventKey(time: max(last.time, edge.wallTime), loop: edge.loopID, number: last.number + 1)
    events.append(event)
    guard events.count > TraceLimits.events else { return }
    events.removeFirst()
    dropped += 1
  }
}
