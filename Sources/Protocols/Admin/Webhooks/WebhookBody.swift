internal import API
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import Reading
internal import Webhooks

/// The body of a request that creates or changes a webhook. What it does not mention is nil.
struct WebhookBody {
  private(set) var url: String?
  private var format: String?
  private var headers: [(name: String, value: String)]?
  private var batch: Int?
  private var attempts: Int?
  private var releases = false
  private(set) var wantsNewSecret = false
  private(set) var hasStart = false
  private var parameters = ReadParameters()

  var filters: [Filter]? { parameters.filters.isEmpty ? nil : parameters.filters }

  init(_ request: Request) throws(Problem) {
    let json: JSONValue
    let body = request.body
    do throws(JSONError) { json = try JSONValue(parsing: body.bytes) } catch {
      throw Problem(.badRequest, "The body is not JSON: \(error.description).")
    }
    guard let members = json.object?.members else { throw Problem(.badRequest, "The body must be a JSON object.") }
    for member in members { try apply(member.name, member.value, request.edge) }
  }

  private mutating func apply(_ name: String, _ value: JSONValue, _ edge: EdgeContext) throws(Problem) {
    switch name {
    case "url":
      guard let text = value.string, text.hasPrefix("http://") || text.hasPrefix("https://"),
        text.utf8.count <= Webhook.maximumURLLength,
        text.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7f })
      else {
        throw Problem(
          .badRequest,
          "'url' must begin with http:// or https://, and have at most \(Webhook.maximumURLLength) visible ASCII characters."
        )
      }
      try edge.node.webPoster(to: text).checkURL()
      url = text
    case "topics":
      let texts = value.array?.compactMap(\.string) ?? []
      guard texts.count == value.array?.count, (1...Webhook.maximumFilters).contains(texts.count) else {
        throw Problem(.badRequest, "'topics' must be an array of 1 to \(Webhook.maximumFilters) filters.")
      }
      for text in texts { try parameters.apply("topic", text) }
    case "since", "cursor":
      guard let text = value.string, !text.isEmpty, !exchange(&hasStart, with: true) else {
        throw Problem(.badRequest, "Give either 'since' or 'cursor', as a string.")
      }
      try parameters.apply(name, text)
    case "format":
      guard let text = value.string else { throw Problem(.badRequest, "'format' must be a string.") }
      format = text
    case "headers": headers = try Self.headers(in: value)
    case "batch": batch = try Self.number(name, value, in: 1...Webhook.maximumBatch)
    case "attempts": attempts = try Self.number(name, value, in: 0...Webhook.maximumAttempts)
    case "newSecret": wantsNewSecret = try Self.flag(name, value)
    case "release": releases = try Self.flag(name, value)
    default:
      throw Problem(
        .badRequest,
        "Unknown field '\(name.prefix(64))'. A webhook has url, topics, format, headers, batch, attempts, since, cursor, newSecret and release."
      )
    }
  }

  private static func flag(_ name: String, _ value: JSONValue) throws(Problem) -> Bool {
    guard let flag = value.boolean else { throw Problem(.badRequest, "'\(name)' must be true or false.") }
    return flag
  }

  private static func number(_ name: String, _ value: JSONValue, in range: ClosedRange<Int>) throws(Problem) -> Int {
    guard let number = value.integer, range.contains(number) else {
      throw Problem(.badRequest, "'\(name)' must be a number from \(range.lowerBound) to \(range.upperBound).")
    }
    return number
  }

  /// Headers that a webhook cannot set, because they control a request's routing and framing.
  private static let reservedHeaders: Set = [
    "host", "content-length", "transfer-encoding", "connection", "expect", "upgrade", "te", "trailer",
  ]

  private static func headers(in object: JSONValue) throws(Problem) -> [(name: String, value: String)] {
    guard let members = object.object?.members, members.count <= Webhook.maximumHeaders else {
      throw Problem(.badRequest, "'headers' must be an object with at most \(Webhook.maximumHeaders) fields.")
    }
    return try members.map { member throws(Problem) in
      let name = member.name
      guard (1...Webhook.maximumNameLength).contains(name.utf8.count),
        name.allSatisfy({ $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-" || $0 == "_") })
      else { throw Problem(.badRequest, "The name of a header can have only letters, digits, '-' and '_'.") }
      guard !reservedHeaders.contains(name.lowercased()), !name.lowercased().hasPrefix("webhook-") else {
        throw Problem(.badRequest, "Tidings sets the header '\(name)' itself. Leave it out.")
      }
      guard let value = member.value.string, (1...Webhook.maximumHeaderLength).contains(value.utf8.count),
        value.utf8.allSatisfy({ $0 >= 0x20 && $0 < 0x7f })
      else {
        throw Problem(
          .badRequest, "The header '\(name)' must have 1 to \(Webhook.maximumHeaderLength) printable ASCII characters.")
      }
      return (name, value)
    }
  }

  /// Sets how the webhook posts. What the body does not mention is taken from `old`.
  func applyOptions(to webhook: inout Webhook, from old: Webhook) {
    webhook.format = format ?? old.format
    webhook.headers = headers ?? old.headers
    webhook.batch = batch ?? old.batch
    webhook.attempts = attempts ?? old.attempts
    webhook.isHeld = old.isHeld && !releases
  }

  /// Where a webhook with these filters starts.
  func query(_ filters: [Filter], at time: WallTime) throws(Problem) -> ReadQuery {
    let query = try StartPlan(parameters, filters: filters, now: time).query
    if query.start.clientCursor?.isAmongValues == true {
      throw Problem(
        .badRequest, "A webhook cannot start at a cursor that was issued while current values were being read.")
    }
    return query
  }
}
