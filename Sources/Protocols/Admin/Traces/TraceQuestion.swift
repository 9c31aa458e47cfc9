internal import Core
internal import EdgeKit
internal import HTTPServer
internal import ShardAPI

/// Starts, lists, reads or removes traces on all event loops.
enum TraceQuestion: ClusterQuestion {
  typealias Answer = TraceAnswer
  static let tag: UInt8 = 11

  case start(TraceRequest)
  case list
  case read(id: UInt64, search: Bytes, after: TraceCursor, limit: Int)
  case remove(id: UInt64)

  static let blanks: [TraceQuestion] = [
    .start(.blank), .list, .read(id: 0, search: Bytes(), after: .blank, limit: 0), .remove(id: 0),
  ]

  func coded(by c: Coder) -> TraceQuestion {
    switch self {
    case .start(let request): c.kind(0, .start(c.value(request)))
    case .list: c.kind(1, .list)
    case .read(let id, let search, let after, let limit):
      c.kind(
        2,
        .read(
          id: c.number(id), search: c.bytes(search, atMost: ListQuery.maximumSearchLength), after: c.value(after),
          limit: c.number(limit, atMost: OwnedPage.maximumItems)))
    case .remove(let id): c.kind(3, .remove(id: c.number(id)))
    }
  }
}

/// The paging cursor of a trace: the number of the last event that was read from each event loop. A timestamp would
/// skip the events of a node that answers late.
struct TraceCursor: Coded {
  var numbers: [UInt64: UInt64] = [:]

  static let blanks = [TraceCursor()]

  func coded(by c: Coder) -> TraceCursor {
    let pairs = c.list(numbers.map { ($0, $1) }.sorted(by: <), atMost: TraceLimits.loops, blank: (0, 0)) {
      (c.number($0.0), c.number($0.1))
    }
    return TraceCursor(numbers: Dictionary(pairs, uniquingKeysWith: max))
  }
}

/// One event loop's answer to a `TraceQuestion`.
struct TraceAnswer: Coded {
  /// The traces that the question is about, as far as this event loop has them.
  var traces: [TraceSummary] = []
  var events: [TraceEvent] = []

  static let blanks = [TraceAnswer()]

  func coded(by c: Coder) -> TraceAnswer {
    TraceAnswer(traces: c.list(traces, atMost: TraceLimits.traces), events: c.list(events, atMost: TraceLimits.events))
  }
}

/// The state of a trace on one event loop, or summed over all of them.
struct TraceSummary: Coded {
  let request: TraceRequest
  var isRunning: Bool
  var events: Int
  var dropped: Int

  static let blanks = [TraceSummary(request: .blank, isRunning: false, events: 0, dropped: 0)]

  func coded(by c: Coder) -> TraceSummary {
    TraceSummary(
      request: c.value(request), isRunning: c.flag(isRunning), events: c.number(events, atMost: TraceLimits.events),
      dropped: Int(c.number(UInt32(clamping: dropped))))
  }
}

extension ClusterAnswers<TraceAnswer> {
  /// The sums over all event loops, newest first.
  var traces: [TraceSummary] {
    var sums: [UInt64: TraceSummary] = [:]
    for part in all.flatMap(\.value.traces) {
      var sum = sums[part.request.id] ?? TraceSummary(request: part.request, isRunning: false, events: 0, dropped: 0)
      sum.isRunning = sum.isRunning || part.isRunning
      sum.events += part.events
      sum.dropped += part.dropped
      sums[part.request.id] = sum
    }
    return sums.values.sorted { ($0.request.started, $0.request.id) > ($1.request.started, $1.request.id) }
  }
}
