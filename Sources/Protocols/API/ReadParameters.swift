internal import Consumers
public import Core
public import EdgeKit
internal import HTTPServer
internal import JSON
public import Presence
internal import Security
internal import ShardAPI
internal import ConsumerGroups

/// What a client asks for in a read request, from the query or from a JSON body. Each parameter is validated as it is
/// parsed, and errors name the parameter.
///
/// ```
///   ReadParameters ───────────▶ ReadAccess ───────────▶ StartPlan
///   What has it asked for?      What may it have?       Where does the read start?
/// ```
public struct ReadParameters {
  public static let presenceElsewhere =
    "enter, member and presence are supported only at /v1/events. On a WebSocket, send {\"op\":\"presence\"}; to list members, GET /v1/presence."

  public private(set) var filters: [Filter] = []
  /// The texts that are no valid filters. Only a subscription keeps them, because `skipRefused` can follow them.
  private(set) var invalidFilters: [SkippedFilter] = []
  private(set) var skipsRefused = false
  /// The proofs of grants for single topics.
  private(set) var grants: [Bytes] = []
  private(set) var start = StartParameters()
  private(set) var worker = WorkerParameters()
  public private(set) var consumer: String?
  public private(set) var presence = PresenceOptions()
  public private(set) var notices: OptionalNotices = []
  private(set) var waitSeconds: Int?
  /// Whether the client numbers its long-polls, so that it never repeats a URL.
  private(set) var hasRound = false
  private(set) var wantsWholeEvents = false
  private(set) var wantsNewest = false
  /// Nil unless the client has sent these. Their defaults are different for workers.
  private(set) var chosenLimit: Int?
  private(set) var chosenAutomaticAck: Bool?
  /// For a history: the position before which it begins, or the cursor of a subscription whose messages it leaves out.
  private(set) var before: ClientPosition?
  private(set) var upTo: ClientCursor?

  let isForSubscription: Bool
  private var count = 0
  private var valueBytes = 0
  private var weight = 0
  private(set) var knownFilters = Set<Filter>()

  public init(forSubscription: Bool = false) { isForSubscription = forSubscription }

  var limit: Int { chosenLimit ?? RequestLimits.defaultEventsPerResponse }
  public var acknowledgesAutomatically: Bool { chosenAutomaticAck ?? true }
  public var hasAddedFilters: Bool { !start.added.isEmpty }
  /// About the memory of these parameters.
  var byteCount: Int { valueBytes + weight }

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
      do { start.added.insert(try Filter(value)) } catch {
        start.hasInvalidAddedFilter = true
        try refuse(value, "added: \(error.description).")
      }
    case "addedCursor": start.addedCursor = try ClientCursor(parameter: value, "addedCursor: ")
    case "skipRefused": skipsRefused = try Self.flag(name, value)
    case "notify":
      guard let notice = OptionalNotices(named: value) else {
        throw Problem(.badRequest, "notify must be 'live', 'stale' or 'ping'. Repeat it for more than one.")
      }
      notices.insert(notice)
    case "upTo": upTo = try ClientCursor(parameter: value, "upTo: ")
    case "cursor", "lastEventId", "lastEventID", "last-event-id":
      if value.isEmpty { return }
      guard name == "cursor" || !isForSubscription else { return start.lastEventID = value }
      start.cursor = try ClientCursor(parameter: value)
    case "since": start.since = try StartParameters.Since(value)
    case "last":
      guard let count = Int(value), count >= 0, count <= RequestLimits.last else {
        throw Problem(.badRequest, "last must be a number from 0 to \(RequestLimits.last).")
      }
      start.last = count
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
      chosenAutomaticAck = value == "auto"
    case "group": worker.group = value
    case "ackWait": worker.ackWait = try LeaseRequest.ackWait(seconds: Int(value))
    case "worker": worker.id = try Workers.workerID(value)
    case "holding":
      guard worker.holding.count < GroupLimits.memberCredit else {
        throw Problem(.badRequest, "A worker can hold at most \(GroupLimits.memberCredit) jobs.")
      }
      worker.holding.append(try LeaseRequest.heldJob(value))
    case "attempts":
      guard let count = Int(value), (0...GroupLimits.attempts).contains(count) else {
        throw Problem(.badRequest, "attempts must be a number from 1 to \(GroupLimits.attempts), or 0 for no limit.")
      }
      worker.attempts = count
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
      chosenLimit = count
    case "format":
      guard value == "json" || value == "raw" else { throw Problem(.badRequest, "format must be 'json' or 'raw'.") }
      wantsWholeEvents = value == "json"
    case "retained": start.retained = try Self.flag(name, value)
    case "newest": wantsNewest = try Self.flag(name, value)
    case "before":
      before = ClientPosition(value)
      guard before != nil else {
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

  private static func flag(_ name: String, _ value: String) throws(Problem) -> Bool {
    guard let flag = Bool(value) else { throw Problem(.badRequest, "\(name) must be 'true' or 'false'.") }
    return flag
  }

  private mutating func refuse(_ text: String, _ detail: String) throws(Problem) {
    guard isForSubscription else { throw Problem(.badRequest, detail) }
    guard !invalidFilters.contains(where: { $0.text.utf8.elementsEqual(text.utf8) }) else { return }
    guard invalidFilters.count < RequestLimits.filters else { throw .tooManyFilters }
    invalidFilters.append(SkippedFilter(text, .badRequest, detail))
  }

  /// Call this after the last parameter of a subscription. It throws the problem of the first invalid filter, unless the
  /// client wants that filter skipped.
  public func validate() throws(Problem) {
    if !skipsRefused, let invalid = invalidFilters.first { throw Problem(invalid.kind, invalid.detail) }
    guard !skipsRefused || (consumer == nil && worker.group == nil) else {
      throw Problem(.badRequest, "skipRefused cannot be combined with consumer or group, whose filters never change.")
    }
    guard grants.count <= RequestLimits.filters else {
      throw Problem(.badRequest, "A request can have at most \(RequestLimits.filters) grants.")
    }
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
}

extension ClientCursor {
  /// Reads the cursor at which a client wants to start. An error begins with the `label`.
  init(parameter text: String, _ label: String = "") throws(Problem) {
    do throws(CursorError) { self = try ClientCursor(parsing: text).startOfAnyFilters } catch {
      throw Problem(.badRequest, "\(label)\(error.description).")
    }
  }
}
