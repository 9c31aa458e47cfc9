internal import Consumers
public import Core
public import EdgeKit
internal import HTTPServer
internal import JSON
public import Presence
public import Reading
internal import Security
internal import ShardAPI
public import ConsumerGroups

/// The parameters of a read request, from the query or from a JSON body. Each one is validated as it is parsed, and
/// errors name the parameter.
public struct ReadParameters {
  public static let presenceElsewhere =
    "enter, member and presence are supported only at /v1/events. On a WebSocket, send {\"op\":\"presence\"}; to list members, GET /v1/presence."

  public var filters: [Filter] = []
  /// The proofs of grants for single topics.
  public private(set) var grants: [Bytes] = []
  private(set) var weight = 0
  var start = ReadQuery.Start.latest
  public var consumer: String?
  public var acknowledgesAutomatically = true
  var waitSeconds: Int?
  /// Whether the client numbers its long-polls, so that it never repeats a URL.
  private(set) var hasRound = false
  var limit = RequestLimits.defaultEventsPerResponse
  var wantsWholeEvents = false
  var retained = false
  var wantsNewest = false
  var before: Position?
  /// For a history: the cursor of a subscription, whose messages it leaves out.
  var upTo: Cursor?
  public var presence = PresenceOptions()
  public private(set) var notices: OptionalNotices = []
  /// Nil unless the client adds filters to its subscription.
  private(set) var addedFilters: AddedFilters?
  /// The filters and topics that were left out, see `admit`.
  public private(set) var skipped: [SkippedFilter] = []

  /// A duration counts back from the time of the request, which is only known at the end.
  private enum Since: Equatable {
    case start(ReadQuery.Start)
    case ago(TimeSpan)

    func start(at now: WallTime) -> ReadQuery.Start {
      switch self {
      case .start(let position): position
      case .ago(let span): .time(WallTime(milliseconds: now.milliseconds - Int64(span.milliseconds)))
      }
    }
  }

  private var count = 0
  private var valueBytes = 0
  /// How many of the grants were presented, and the problem of the first one that failed.
  private var presentedGrants = 0
  private var grantProblem: Problem?
  /// Whether a grant failed for a reason that can pass, for example because the node has no keys yet.
  private var hasUndecidedGrant = false
  private var knownFilters = Set<Filter>()
  private var added = Set<Filter>()
  private var hasInvalidAddedFilter = false
  private var addedCursor: Cursor?
  private var cursor: ReadQuery.Start?
  /// From a parameter. Libraries that imitate `EventSource` add it to their URL in place of the header.
  private var lastEventID: String?
  private var skipsRefused = false
  /// Whether an invalid filter waits for `admit`, because `skipRefused` can follow it.
  private let isForSubscription: Bool
  private var since: Since?
  private var last: Int?
  private var group: String?
  private var ackWait: TimeSpan?
  private var attempts: Int?
  private var workerID: String?
  private var holding: [GroupWorker.HeldJob] = []
  /// Whether the client has given `limit` and `ack`. Their defaults are different for workers.
  private var hasLimit = false, hasAck = false

  public init(forSubscription: Bool = false) { isForSubscription = forSubscription }

  /// A poll gets all the messages of `last` in one response, unless it sets a `limit` of its own.
  var wantsAllLastMessages: Bool { if case .last = start { !hasLimit } else { false } }

  public var query: ReadQuery { ReadQuery(filters: filters, start: start, wantsNewest: wantsNewest) }

  public var hasAddedFilters: Bool { !added.isEmpty }

  /// Whether the value of this parameter can be an array in JSON.
  public static func isList(_ name: String) -> Bool {
    switch name {
    case "topic", "topics", "added", "grants", "enter", "presence", "notify", "holding": true
    default: false
    }
  }

  /// Applies one parameter. Unknown names are rejected, because a misspelt `cursor` must not silently
  /// start at the end.
  public mutating func apply(_ name: String, _ value: String) throws(Problem) {
    count += 1
    valueBytes += value.utf8.count
    guard count <= RequestLimits.parameters else {
      throw Problem(.badRequest, "A request can have at most \(RequestLimits.parameters) parameters.")
    }
    switch name {
    case "topic", "topics":
      guard filters.count < RequestLimits.filters else {
        throw Problem(.badRequest, "A subscriber can have at most \(RequestLimits.filters) filters.")
      }
      if value.utf8.starts(with: "$share/".utf8) {
        return try refuse(
          value, "Only MQTT writes a shared subscription as '$share/NAME/FILTER'. Use group=NAME and topic=FILTER.")
      }
      let filter: Filter
      do { filter = try Filter(value) } catch { return try refuse(value, "topic: \(error.description).") }
      guard knownFilters.insert(filter).inserted else { return }
      filters.append(filter)
      weight += filter.weight
      guard weight <= RequestLimits.filterBytes else { throw .tooManyFilters }
    case "added":
      do { added.insert(try Filter(value)) } catch {
        hasInvalidAddedFilter = true
        try refuse(value, "added: \(error.description).")
      }
    case "addedCursor":
      do throws(CursorError) { addedCursor = try ReadQuery.Start(cursor: value).cursor } catch {
        throw Problem(.badRequest, "addedCursor: \(error.description).")
      }
    case "skipRefused":
      guard value == "true" || value == "false" else {
        throw Problem(.badRequest, "skipRefused must be 'true' or 'false'.")
      }
      skipsRefused = value == "true"
    case "notify":
      guard let notice = OptionalNotices(named: value) else {
        throw Problem(.badRequest, "notify must be 'live', 'stale' or 'ping'. Repeat it for more than one.")
      }
      notices.insert(notice)
    case "upTo":
      do throws(CursorError) { upTo = try ReadQuery.Start(cursor: value).cursor } catch {
        throw Problem(.badRequest, "upTo: \(error.description).")
      }
    case "cursor", "lastEventId", "lastEventID", "last-event-id":
      if value.isEmpty { return }
      guard name == "cursor" || !isForSubscription else { return lastEventID = value }
      do throws(CursorError) { cursor = try ReadQuery.Start(cursor: value) } catch {
        throw Problem(.badRequest, "\(error.description).")
      }
    case "since":
      switch value {
      case "latest": since = .start(.latest)
      case "earliest": since = .start(.earliest)
      default:
        if let time = WallTime(timestamp: value) {
          since = .start(.time(time))
        } else if let span = try? TimeSpan(reading: value) {
          since = .ago(span)
        } else {
          throw Problem(
            .badRequest,
            "since must be 'latest', 'earliest', a duration such as 5m, or an RFC 3339 time, but it is '\(value.prefix(64))'."
          )
        }
      }
    case "last":
      guard let count = Int(value), count >= 0, count <= RequestLimits.last else {
        throw Problem(.badRequest, "last must be a number from 0 to \(RequestLimits.last).")
      }
      last = count
    case "consumer":
      guard ReadParameters.isConsumerName(value) else {
        throw Problem(
          .badRequest, "A consumer name must have 1 to 128 characters: letters, digits, '.', '_', '-' and ':'.")
      }
      consumer = value
    case "ack":
      guard value == "auto" || value == "explicit" else {
        throw Problem(.badRequest, "ack must be 'auto' or 'explicit'.")
      }
      acknowledgesAutomatically = value == "auto"
      hasAck = true
    case "group": group = value
    case "ackWait": ackWait = try LeaseRequest.ackWait(seconds: Int(value))
    case "worker": workerID = try Workers.workerID(value)
    case "holding":
      guard holding.count < GroupLimits.memberCredit else {
        throw Problem(.badRequest, "A worker can hold at most \(GroupLimits.memberCredit) jobs.")
      }
      holding.append(try LeaseRequest.heldJob(value))
    case "attempts":
      guard let count = Int(value), (0...GroupLimits.attempts).contains(count) else {
        throw Problem(.badRequest, "attempts must be a number from 1 to \(GroupLimits.attempts), or 0 for no limit.")
      }
      attempts = count
    case "wait":
      guard let seconds = Int(value.hasSuffix("s") ? String(value.dropLast()) : value), seconds >= 0 else {
        throw Problem(.badRequest, "wait must be a number of seconds.")
      }
      // Longer values are reduced to the maximum. They may not fit into a `TimeSpan`.
      waitSeconds = min(seconds, RequestLimits.waitSeconds)
    case "round":
      guard UInt64(value) != nil else { throw Problem(.badRequest, "round must be a number of at least 0.") }
      hasRound = true
    case "limit":
      guard let count = Int(value), count >= 1 else {
        throw Problem(.badRequest, "limit must be a number of at least 1.")
      }
      limit = count
      hasLimit = true
    case "format":
      guard value == "json" || value == "raw" else { throw Problem(.badRequest, "format must be 'json' or 'raw'.") }
      wantsWholeEvents = value == "json"
    case "retained":
      guard value == "true" || value == "false" else {
        throw Problem(.badRequest, "retained must be 'true' or 'false'.")
      }
      retained = value == "true"
    case "newest":
      guard value == "true" || value == "false" else {
        throw Problem(.badRequest, "newest must be 'true' or 'false'.")
      }
      wantsNewest = value == "true"
    case "before":
      do throws(CursorError) { before = try Position(parsing: value[...]) } catch {
        throw Problem(
          .badRequest, "before must be the position of a message, such as 3.17, but it is '\(value.prefix(64))'.")
      }
    case "grant", "grants": grants.append(Bytes(value))
    case "enter", "presence":
      do { _ = try Topic(value) } catch { return try refuse(value, "\(name): \(error.description).") }
      if name == "enter" { try presence.addTopicToEnter(value) } else { try presence.addTopicToWatch(value) }
    case "member": try presence.setMemberID(value)
    case "memberData": try presence.setMemberData(Bytes(value).bytes)
    // Datastar sends the state of its page with every request.
    case "access_token", "_", "datastar":
      break
    default:
      throw Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'.")
    }
  }

  private mutating func refuse(_ text: String, _ detail: String) throws(Problem) {
    guard isForSubscription else { throw Problem(.badRequest, detail) }
    guard !skipped.contains(where: { $0.text.utf8.elementsEqual(text.utf8) }) else { return }
    guard skipped.count < RequestLimits.filters else { throw .tooManyFilters }
    skipped.append(SkippedFilter(text, .badRequest, detail))
  }

  /// Throws the problem of the first invalid filter, unless the client wants it skipped.
  public func requireValidFilters() throws(Problem) {
    guard skipsRefused else {
      if let invalid = skipped.first { throw Problem(invalid.kind, invalid.detail) }
      return
    }
    guard consumer == nil, group == nil else {
      throw Problem(.badRequest, "skipRefused cannot be combined with consumer or group, whose filters never change.")
    }
  }

  /// Presents all grants of a subscription, so that bad ones cannot hide a good one. A bad grant is not cached, and can
  /// cost the check of a signature, so 1,000 of them would stall the event loop. Returns false if the client's turn is
  /// over: call `waitForTurn`, and then this method again.
  public mutating func presentGrants(of client: Client) -> Bool {
    // `admit` refuses a request with more.
    while presentedGrants < grants.count, grants.count <= RequestLimits.filters {
      presentedGrants += 1
      do { try client.context.grants.present(grants[presentedGrants - 1], for: client) } catch {
        grantProblem = grantProblem ?? error
        hasUndecidedGrant = hasUndecidedGrant || !error.isAboutAccess
        if presentedGrants < grants.count, client.yieldTurn() { return false }
      }
    }
    return true
  }

  /// The parameters count for the client's memory while they wait.
  public func waitForTurn(of client: Client, then: @escaping (ReadParameters) -> Void) {
    var memory: Reservation?
    client.reserve(valueBytes + weight, in: &memory)
    client.runInTurn { [memory] in withExtendedLifetime(memory) { then(self) } }
  }

  /// After `presentGrants`, throws if a grant has failed. With `skipRefused`, it moves what the client may not read to
  /// `skipped`, and throws only if nothing is left.
  public mutating func admit(_ client: Client) throws(Problem) {
    guard grants.count <= RequestLimits.filters else {
      throw Problem(.badRequest, "A request can have at most \(RequestLimits.filters) grants.")
    }
    assert(presentedGrants == grants.count, "a filter whose grant was not presented would be refused")
    guard skipsRefused else {
      guard var problem = grantProblem else { return }
      // The client gives up the listed filters.
      if !hasUndecidedGrant { problem.refusedFilters = filters.filter { !client.allows(.subscribe, $0.bytes) } }
      throw problem
    }
    if let grantProblem, !grantProblem.isAboutAccess, grantProblem.kind != .unavailable { throw grantProblem }
    let wanted = (filters + (presence.topicsToEnter + presence.topicsToWatch).map { Filter($0) }).distinct
    let refused = wanted.filter { !client.allows(.subscribe, $0.bytes) }
    if let first = refused.first {
      // One entry in the refusal log stands for the request.
      let problem = grantProblem ?? client.accessProblem("You may not subscribe to '\(first)'.", topic: first.bytes)
      let isFinal = !hasUndecidedGrant
      let reason = grantProblem.map { " " + $0.detail } ?? (problem.kind == .unauthorized ? " Sign in first." : "")
      skipped += refused.map {
        isFinal
          ? SkippedFilter($0.description, problem.kind, "You may not subscribe to '\($0)'.\(reason)")
          : SkippedFilter($0.description, .unavailable, "Not all grants could be checked. Try again.\(reason)")
      }
      remove(Set(refused))
    }
    guard let first = skipped.first else { return }
    if presence.topicsToEnter.isEmpty { (presence.memberID, presence.memberData) = (nil, nil) }
    guard filters.isEmpty, presence.isEmpty else { return }
    var problem = Problem(first.kind, first.detail)
    problem.skippedFilters = skipped
    problem.refusedFilters = first.kind == .unavailable ? [] : refused
    throw first.kind == .badRequest ? problem : problem.asRecorded
  }

  private mutating func remove(_ refused: Set<Filter>) {
    filters.removeAll(where: refused.contains)
    presence.topicsToEnter.removeAll { refused.contains(Filter($0)) }
    presence.topicsToWatch.removeAll { refused.contains(Filter($0)) }
  }

  /// Parses the parameters of a request about a consumer or a group, and returns `owner`.
  mutating func parse(_ request: Request, accepting names: [String]) throws(Problem) -> Owner? {
    var owner: Owner?
    try request.parameters { name, value throws(Problem) in
      guard names.contains(name) else { throw Problem(unknownParameter: name) }
      guard name == "owner" else { return try apply(name, value) }
      owner = Owner(value)
      if owner == nil { throw .invalidOwner }
    }
    return owner
  }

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

  /// Nil unless the client wants to be a worker of a group.
  public func workerOptions(at now: WallTime) throws(Problem) -> GroupWorker.Options? {
    guard let group else {
      if ackWait != nil { throw Problem(.badRequest, "ackWait requires group=NAME.") }
      if attempts != nil { throw Problem(.badRequest, "attempts requires group=NAME.") }
      if workerID != nil { throw Problem(.badRequest, "worker requires group=NAME.") }
      if !holding.isEmpty { throw Problem(.badRequest, "holding requires group=NAME.") }
      return nil
    }
    guard filters.count == 1 else { throw Problem(.badRequest, "A group has exactly one topic=FILTER.") }
    if let other = holding.first(where: { !$0.topic.bytes.withUnsafeBytes(filters[0].matches) }) {
      throw Problem(.badRequest, "holding names the topic '\(other.topic)', which the group's filter does not match.")
    }
    guard consumer == nil, cursor == nil, lastEventID == nil, last == nil, !retained, !wantsNewest, presence.isEmpty,
      added.isEmpty, notices.isEmpty, !(hasAck && acknowledgesAutomatically)
    else {
      throw Problem(
        .badRequest,
        "group cannot be combined with consumer, cursor, last, retained, added, newest, notify, presence or ack=auto.")
    }
    return GroupWorker.Options(
      group: group, filter: filters[0], limit: hasLimit ? limit : 1, ackWait: ackWait ?? RequestLimits.defaultAckWait,
      attempts: attempts ?? RequestLimits.defaultAttempts,
      start: since == .start(.latest) ? nil : since?.start(at: now), id: workerID, holding: holding)
  }

  public static func isConsumerName(_ text: String) -> Bool {
    (1...Consumer.maximumChosenNameLength).contains(text.utf8.count)
      && text.utf8.allSatisfy {
        $0.isDigit || ($0 | 0x20 >= UInt8(ascii: "a") && $0 | 0x20 <= UInt8(ascii: "z")) || $0 == UInt8(ascii: ".")
          || $0 == UInt8(ascii: "_") || $0 == UInt8(ascii: "-") || $0 == UInt8(ascii: ":")
      }
  }

  /// Parses the members of a JSON object. Topics can be arrays.
  mutating func parseBody(_ body: RawSpan) throws(Problem) {
    try Self.forEachParameter(in: body) { name, value throws(Problem) in try apply(name, value) }
  }

  /// Passes each member of a JSON object to `apply` as the text that it would have in a URL.
  static func forEachParameter(in body: RawSpan, _ apply: (String, String) throws(Problem) -> Void) throws(Problem) {
    if let error = JSONValidator.validate(body) {
      throw Problem(.badRequest, "The body is not JSON: \(error.description).")
    }
    do {
      var members = JSONObjectReader(body)
      while let member = try members.next() {
        let name = try JSONText.name(of: member, in: body)
        if name == "memberData" {
          try apply(name, body.text(member.value))
          continue
        }
        if member.kind == .array, Self.isList(name) {
          var elements = JSONArrayReader(body, in: member.value)
          while let element = try elements.next() {
            guard element.kind == .string else { throw Problem(.badRequest, "'\(name)' must be an array of strings.") }
            try apply(name, JSONText.string(body, element.range))
          }
          continue
        }
        let value: String
        switch member.kind {
        case .string: value = try JSONText.string(body, member.value)
        case .number, .boolean: value = body.text(member.value)
        case .null: continue
        default: throw Problem(.badRequest, "'\(name.prefix(64))' must not be an array or an object.")
        }
        try apply(name, value)
      }
    } catch let problem as Problem {
      throw problem
    } catch {
      throw Problem(.badRequest, "The body is not a JSON object: \(error).")
    }
  }

  /// Determines the start after all parameters have been parsed. A cursor takes precedence, because reconnecting
  /// clients add it to their original URL.
  public mutating func resolveStart(lastEventID header: String?, now: WallTime) throws(Problem) {
    try checkCombination()
    // The start that was meant for added filters must not apply to the others, also if all added ones were refused.
    let isAdding = !added.isEmpty || hasInvalidAddedFilter
    if let id = header?.isEmpty == false ? header : lastEventID { try resume(atEventID: id) }
    if cursor?.seen != nil, consumer != nil {
      throw Problem(
        .badRequest, "A consumer cannot begin at a cursor of tidings.cursor(). Subscribe without consumer.")
    }
    let ownStart: ReadQuery.Start? = retained ? .current : last.map { .last($0) } ?? addedCursor.map { .cursor($0) }
    let sinceStart = since?.start(at: now) ?? .latest
    if isAdding, [last != nil, retained, addedCursor != nil].count(where: \.self) > 1 {
      throw Problem(.badRequest, "Added filters have one start. Use only one of last, retained and addedCursor.")
    }
    if !isAdding, cursor == nil, [since != nil, last != nil, retained].count(where: \.self) > 1,
      !(retained && since == .start(.latest))
    {
      throw Problem(.badRequest, "since, last and retained cannot be combined. Use only one of them.")
    }
    start = cursor ?? (isAdding ? nil : ownStart) ?? sinceStart

    let (new, kept) = (filters.filter(added.contains), filters.filter { !added.contains($0) })
    guard !new.isEmpty else { return }
    var addedStart = ownStart ?? .latest
    if case .remainingValues = start { addedStart = start }
    addedFilters = AddedFilters(
      kept: kept.isEmpty ? nil : ReadQuery(filters: kept, start: start, wantsNewest: wantsNewest),
      added: ReadQuery(filters: new, start: addedStart, wantsNewest: wantsNewest))
  }

  private func checkCombination() throws(Problem) {
    try presence.checkCombination()
    if filters.isEmpty, consumer == nil, presence.isEmpty || !isForSubscription {
      throw Problem(.badRequest, "Add topic=FILTER at least once. '+' matches one level, '#' all remaining levels.")
    }
    if wantsNewest, consumer != nil {
      throw Problem(.badRequest, "newest and consumer cannot be combined, because a consumer receives every message.")
    }
    if upTo != nil { throw Problem(.badRequest, "upTo is only for /v1/history.") }
    if !added.isEmpty, consumer != nil {
      throw Problem(.badRequest, "added and consumer cannot be combined, because a consumer's filters never change.")
    }
    if let missing = added.first(where: { !knownFilters.contains($0) }) {
      throw Problem(.badRequest, "The added filter '\(missing.description.prefix(64))' must also be listed as a topic.")
    }
    if addedCursor != nil, added.isEmpty, !hasInvalidAddedFilter {
      throw Problem(.badRequest, "addedCursor requires added=FILTER.")
    }
  }

  /// An `EventSource` repeats its original URL, and adds the last ID that it has seen.
  private mutating func resume(atEventID id: String) throws(Problem) {
    let seen = cursor?.seen
    do throws(CursorError) { cursor = try ReadQuery.Start(cursor: id) } catch {
      throw Problem(.badRequest, "Last-Event-ID: \(error.description).")
    }
    // The IDs of events lack the snapshot.
    if case .cursor(var resumed) = cursor, resumed.seen == nil {
      resumed.seen = seen
      cursor = .cursor(resumed)
    }
    if !id.hasSuffix(AddedFilters.cursorNote.description) { added = [] }
  }
}
