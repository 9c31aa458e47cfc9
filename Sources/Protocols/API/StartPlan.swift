public import Core
public import EdgeKit
internal import HTTPServer
internal import Presence
public import Reading

/// The parameters that say where a read starts.
struct StartParameters {
  /// A duration counts back from the time of the request, which is only known at the end.
  enum Since: Equatable {
    case start(ReadQuery.Start)
    case ago(TimeSpan)

    init(_ text: String) throws(Problem) {
      if text == "latest" || text == "earliest" {
        self = .start(text == "latest" ? .latest : .earliest)
      } else if let time = WallTime(timestamp: text) {
        self = .start(.time(time))
      } else if let span = try? TimeSpan(reading: text) {
        self = .ago(span)
      } else {
        throw Problem(
          .badRequest,
          "since must be 'latest', 'earliest', a duration such as 5m, or an RFC 3339 time, but it is '\(text.prefix(64))'."
        )
      }
    }

    func start(at now: WallTime) -> ReadQuery.Start {
      switch self {
      case .start(let position): position
      case .ago(let span): .time(WallTime(milliseconds: now.milliseconds - Int64(span.milliseconds)))
      }
    }
  }

  var cursor: ClientCursor?
  /// From a parameter. Libraries that imitate `EventSource` add it to their URL in place of the header.
  var lastEventID: String?
  var since: Since?
  var last: Int?
  var retained = false
  var added = Set<Filter>()
  var hasInvalidAddedFilter = false
  var addedCursor: ClientCursor?

  /// Finds the cursor that `since` stands for. A failure is the response.
  func findReset(of filters: [Filter], _ request: Request, then: @escaping (Cursor) -> Void) throws(Problem) {
    guard let since else {
      throw Problem(
        .badRequest, "Say where to continue: since=earliest, since=latest, a duration such as 5m, or a time.")
    }
    let found = request.onSuccess { (start: SubscriptionStart) in then(start.cursor) }
    request.client.findStart(
      of: ReadQuery(filters: filters, start: since.start(at: request.edge.wallTime)), then: found)
  }
}

/// Where a read starts.
public struct StartPlan {
  public let query: ReadQuery
  /// Nil unless the client adds filters to its subscription.
  private(set) var addedFilters: AddedFilters?

  /// `filters` are those of the request that the client may read. A cursor takes precedence over all other starts,
  /// because reconnecting clients add it to their original URL.
  public init(_ parameters: ReadParameters, filters: [Filter], lastEventID header: String? = nil, now: WallTime)
    throws(Problem)
  {
    try Self.checkCombination(parameters, filters)
    let asked = parameters.start
    var cursor = asked.cursor
    var added = asked.added
    // An `EventSource` repeats its original URL, and adds the last ID that it has seen.
    if let id = header?.isEmpty == false ? header : asked.lastEventID {
      var resumed = try ClientCursor(parameter: id, "Last-Event-ID: ")
      // The IDs of events lack the snapshot.
      resumed.seen = resumed.seen ?? cursor?.seen
      cursor = resumed
      if !resumed.isAdding { added = [] }
    }
    if cursor?.seen != nil, parameters.consumer != nil {
      throw Problem(
        .badRequest, "A consumer cannot begin at a cursor of tidings.cursor(). Subscribe without consumer.")
    }

    // The start that was meant for added filters must not apply to the others, also if all added ones were refused.
    let isAdding = !asked.added.isEmpty || asked.hasInvalidAddedFilter
    if isAdding, [asked.last != nil, asked.retained, asked.addedCursor != nil].count(where: \.self) > 1 {
      throw Problem(.badRequest, "Added filters have one start. Use only one of last, retained and addedCursor.")
    }
    if !isAdding, cursor == nil, [asked.since != nil, asked.last != nil, asked.retained].count(where: \.self) > 1,
      !(asked.retained && asked.since == .start(.latest))
    {
      throw Problem(.badRequest, "since, last and retained cannot be combined. Use only one of them.")
    }
    let ownStart: ReadQuery.Start? =
      asked.retained ? .current : asked.last.map(ReadQuery.Start.last) ?? asked.addedCursor.map(ReadQuery.Start.resume)
    let withoutCursor: ReadQuery.Start = (isAdding ? nil : ownStart) ?? asked.since?.start(at: now) ?? .latest
    let start = cursor.map(ReadQuery.Start.resume) ?? withoutCursor
    let wantsNewest = parameters.wantsNewest
    query = ReadQuery(filters: filters, start: start, wantsNewest: wantsNewest)

    let new = filters.filter(added.contains)
    let kept = filters.filter { !added.contains($0) }
    guard !new.isEmpty else { return }
    let addedStart = cursor?.start(ofAdded: new).map(ReadQuery.Start.resume) ?? ownStart ?? .latest
    addedFilters = AddedFilters(
      kept: kept.isEmpty ? nil : ReadQuery(filters: kept, start: start, wantsNewest: wantsNewest),
      added: ReadQuery(filters: new, start: addedStart, wantsNewest: wantsNewest))
  }

  private static func checkCombination(_ parameters: ReadParameters, _ filters: [Filter]) throws(Problem) {
    let (start, hasConsumer) = (parameters.start, parameters.consumer != nil)
    if filters.isEmpty, !hasConsumer, parameters.presence.isEmpty || !parameters.isForSubscription {
      throw Problem(.badRequest, "Add topic=FILTER at least once. '+' matches one level, '#' all remaining levels.")
    }
    if parameters.wantsNewest, hasConsumer {
      throw Problem(.badRequest, "newest and consumer cannot be combined, because a consumer receives every message.")
    }
    if parameters.upTo != nil { throw Problem(.badRequest, "upTo is only for /v1/history.") }
    if !start.added.isEmpty, hasConsumer {
      throw Problem(.badRequest, "added and consumer cannot be combined, because a consumer's filters never change.")
    }
    if let missing = start.added.first(where: { !parameters.knownFilters.contains($0) }) {
      throw Problem(.badRequest, "The added filter '\(missing.description.prefix(64))' must also be listed as a topic.")
    }
    if start.addedCursor != nil, start.added.isEmpty, !start.hasInvalidAddedFilter {
      throw Problem(.badRequest, "addedCursor requires added=FILTER.")
    }
  }
}
