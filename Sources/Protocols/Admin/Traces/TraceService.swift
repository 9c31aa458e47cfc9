internal import Core
internal import EdgeKit

/// The traces of one event loop. It is the edge's observer only while one of them runs.
final class TraceService {
  private unowned let edge: EdgeContext
  private let visits: ClientVisits
  /// Oldest first.
  private var traces: [Trace] = []
  private var running: [Trace] = []

  init(_ registry: Registry) {
    edge = registry.edge
    visits = ClientVisits(registry)
    registry.everySecond.append { [unowned self] in if !traces.isEmpty { removeEnded() } }
    registry.clientChanged.append { [unowned self] in if !running.isEmpty { changed($0, $1) } }
    registry.answer(TraceQuestion.self) { [unowned self] in answer($0, $1) }
  }

  private func answer(_ question: TraceQuestion, _ reply: @escaping (TraceAnswer) -> Void) {
    removeEnded()
    switch question {
    case .start(let request): start(request, reply)
    case .list: reply(TraceAnswer(traces: traces.map(summary)))
    case .read(let id, let search, let cursor, let limit):
      guard let trace = traces.first(where: { $0.request.id == id }) else { return reply(TraceAnswer()) }
      let after = cursor.numbers[edge.loopID] ?? 0
      let events = (0..<trace.events.count).lazy.map { trace.events[$0] }.filter { [node = edge.settings.nodeName] in
        $0.key.number > after && search.occurs(in: $0.client, [$0.topic, $0.payload, $0.detail, node])
      }
      // One event more than the limit shows that there is a further page.
      reply(TraceAnswer(traces: [summary(of: trace)], events: Array(Array(events).prefix(limit + 1))))
    case .remove(let id):
      let removed = traces.filter { $0.request.id == id }.map(summary)
      traces.removeAll { $0.request.id == id }
      removeEnded()
      reply(TraceAnswer(traces: removed))
    }
  }

  private func summary(of trace: Trace) -> TraceSummary {
    TraceSummary(
      request: trace.request, isRunning: edge.now < trace.endsAt, events: trace.events.count, dropped: trace.dropped)
  }

  private func start(_ request: TraceRequest, _ reply: @escaping (TraceAnswer) -> Void) {
    if traces.count >= TraceLimits.traces {
      guard let ended = traces.firstIndex(where: { $0.endsAt <= edge.now }) else { return reply(TraceAnswer()) }
      traces.remove(at: ended)
    }
    let trace = Trace(request, at: edge.now)
    traces.append(trace)
    removeEnded()
    let answer = TraceAnswer(traces: [summary(of: trace)])
    guard request.namesClients else { return reply(answer) }
    visits.visit(
      { [self] client in
        if client.readingState != .nothing, trace.selects(client) { addSubscriber(client, to: trace) }
        return trace.subscribers.count < TraceLimits.subscribers
      }, then: { reply(answer) })
  }

  private func removeEnded() {
    let now = edge.now
    traces.removeAll { $0.endsAt + TraceLimits.retention <= now }
    running = traces.filter { now < $0.endsAt }
    edge.setObserver(running.isEmpty ? nil : self)
  }

  private func addSubscriber(_ client: Client, to trace: Trace) {
    trace.subscribers.removeAll { $0 == client.key || edge.client($0) == nil }
    if trace.subscribers.count < TraceLimits.subscribers { trace.subscribers.append(client.key) }
  }

  /// Records connects and disconnects, but only in traces that name clients. A trace of a topic would otherwise show
  /// all clients that come and go.
  private func changed(_ client: Client, _ change: ClientChange) {
    for trace in running where trace.request.namesClients && trace.selects(client) {
      switch change {
      case .connected: trace.add(TraceEvent(kind: .connected, client: ClientDescription(client)), edge)
      case .disconnected(let reason):
        trace.add(TraceEvent(kind: .disconnected, client: ClientDescription(client), reason: reason.rawValue), edge)
      }
    }
  }
}

extension TraceService: ClientObserver {
  func subscribed(_ client: Client, to filters: [Filter]) {
    for trace in running where trace.selects(client) {
      if trace.request.namesClients { addSubscriber(client, to: trace) }
      add(.subscribed, filters, of: client, to: trace)
    }
  }

  func unsubscribed(_ client: Client, from filters: [Filter]) {
    for trace in running where trace.selects(client) { add(.unsubscribed, filters, of: client, to: trace) }
  }

  private func add(_ kind: TraceEvent.Kind, _ filters: [Filter], of client: Client, to trace: Trace) {
    for filter in filters where trace.selects(filter: filter.bytes) {
      trace.add(
        TraceEvent(
          kind: kind, client: ClientDescription(client), topic: String(filter.bytes, cutAt: Refusal.topicBytes)), edge)
    }
  }

  func published(_ client: Client, _ message: borrowing NewMessage) {
    let flags = message.draft.flags
    let payload = message.payload
    message.topic.withUnsafeBytes { topic in
      for trace in running where trace.selects(topic: topic) && trace.selects(client) {
        trace.add(payload.withUnsafeBytes { TraceEvent(.published, ClientDescription(client), topic, $0, flags) }, edge)
      }
    }
  }

  func delivered(_ record: RecordView, to client: Client) {
    for trace in running where trace.selects(topic: record.topic) && trace.selects(client) {
      trace.add(TraceEvent(delivered: record, ClientDescription(client)), edge)
    }
  }

  /// Checks only the trace's own list of subscribers, because a stream can have a million members.
  func delivered(_ record: RecordView, toStreamOf count: Int, isMember: (Client) -> Bool) {
    for trace in running where trace.selects(topic: record.topic) {
      guard trace.request.namesClients else {
        let detail = count == 1 ? "To 1 subscriber." : "To \(count) subscribers."
        trace.add(TraceEvent(delivered: record, .blank, detail: detail), edge)
        continue
      }
      for case let client? in trace.subscribers.map(edge.client) where isMember(client) {
        trace.add(TraceEvent(delivered: record, ClientDescription(client)), edge)
      }
    }
  }

  func refused(_ refusal: Refusal) {
    for trace in running where trace.selects(refusal.client) && trace.selects(filter: Bytes(refusal.topic)) {
      trace.add(
        TraceEvent(
          kind: .refused, client: refusal.client, topic: refusal.topic, reason: refusal.reason.name,
          detail: refusal.detail), edge)
    }
  }
}

extension TraceEvent {
  fileprivate init(
    _ kind: Kind, _ client: ClientDescription, _ topic: UnsafeRawBufferPointer, _ payload: UnsafeRawBufferPointer,
    _ flags: RecordFlags
  ) {
    self.init(
      kind: kind, client: client, topic: String(Bytes(copying: topic), cutAt: Refusal.topicBytes), bytes: payload.count)
    // The last character can have three more bytes.
    let start = String(decoding: payload.prefix(TraceLimits.payloadBytes + 3), as: UTF8.self)
    if flags.contains(.text) { self.payload = String(start, cutAt: TraceLimits.payloadBytes) }
  }

  fileprivate init(delivered record: RecordView, _ client: ClientDescription, detail: String = "") {
    self.init(.delivered, client, record.topic, record.payload, record.flags)
    self.detail = detail
  }
}
