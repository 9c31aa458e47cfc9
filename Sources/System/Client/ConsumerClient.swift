internal import Core
internal import HTTP
internal import JSON

/// Lists, shows, resets and deletes consumers.
public struct ConsumerClient {
  private let client: HTTPClient
  private let owner: [(name: String, value: String?)]

  /// Without an owner, it lists all consumers, and names mean those of the client's own user.
  public init(client: HTTPClient, owner: String? = nil) {
    self.client = client
    self.owner = [("owner", owner)]
  }

  /// The new position of a consumer that is reset.
  public enum ResetTarget: Hashable, Sendable {
    case cursor(String)
    /// `earliest`, `latest`, a duration back from now or an RFC 3339 time.
    case since(String)
  }

  public func forEachPage(_ body: (ClientResponse) throws -> Void) throws { try client.forEachPage(of: "/v1/consumers", owner, body) }

  public func fetch(_ name: String) throws(ClientError) -> ClientResponse {
    try client.performExpectingSuccess(ClientRequest(.get, ConsumerClient.path(name) + RequestTarget.query(owner)))
  }

  public func delete(_ name: String) throws(ClientError) {
    _ = try client.performExpectingSuccess(ClientRequest(.delete, ConsumerClient.path(name) + RequestTarget.query(owner)))
  }

  /// Moves the consumer to a new position, which can be before the current one.
  public func reset(_ name: String, to target: ResetTarget) throws(ClientError) -> ClientResponse {
    let cursor: String
    switch target {
    case .cursor(let text): cursor = text
    case .since(let time):
      // The node resolves a time to a cursor for the topics of a subscription, so the consumer's topics are needed.
      let consumer = try ResponseDocument.parse(fetch(name))
      let filters = (consumer["topics"]?.array ?? []).compactMap(\.string)
      guard !filters.isEmpty else { throw .malformedResponse("the consumer has no topics") }
      cursor = try CursorResolver.resolve(SubscriptionRequest(filters: filters, start: .since(time)), client)
    }
    var request = ConsumerClient.resetRequest(name, to: cursor)
    request.target += RequestTarget.query(owner)
    return try client.performExpectingSuccess(request)
  }

  static func path(_ name: String) -> String { "/v1/consumers/" + RequestTarget.percentEncoded(name) }

  static func resetRequest(_ name: String, to cursor: String) -> ClientRequest {
    var body = ByteBuffer()
    var json = JSONWriter()
    json.beginObject(into: &body)
    json.member("cursor", cursor, into: &body)
    json.member("reset", true, into: &body)
    json.endObject(into: &body)
    var request = ClientRequest(.post, path(name) + "/ack")
    request.headers.append(("Content-Type", "application/json"))
    request.body = body.freeze()
    return request
  }

  /// Formats the pages of a list of consumers, or of other things, as a table. Each member that occurs in the JSON is a column.
  public static func table(of pages: [ClientResponse], kind: String = "consumers") throws(ClientError) -> String {
    var list: [JSONValue] = []
    for page in pages {
      let document = try ResponseDocument.parse(page)
      guard let items = (document["consumers"] ?? document["items"])?.array else { throw .malformedResponse("it is not a list of \(kind)") }
      list += items
    }
    if list.isEmpty { return "there are no \(kind)\n" }
    var columns: [String] = ["name"]
    for member in list.flatMap({ $0.object?.members ?? [] }) where !columns.contains(member.name) { columns.append(member.name) }
    var table = TextTable(columns)
    // Clients choose the names. Control characters in them must not reach the administrator's terminal.
    func printable(_ cell: String) -> String { cell.unicodeScalars.map { $0.properties.generalCategory == .control ? "?" : String($0) }.joined() }
    for entry in list { table.add(columns.map { printable(ResponseDocument.cell(entry[$0])) }) }
    return table.text
  }

  /// Formats one consumer, with one JSON member per line.
  public static func details(of response: ClientResponse) throws(ClientError) -> String {
    guard let object = try ResponseDocument.parse(response).object else { throw .malformedResponse("it is not a JSON object") }
    let width = object.members.map(\.name.count).max() ?? 0
    return object.members.map { member in
      member.name + String(repeating: " ", count: width - member.name.count + 2) + ResponseDocument.cell(member.value) + "\n"
    }.joined()
  }
}

/// Parses JSON responses and formats their values.
enum ResponseDocument {
  static func parse(_ response: ClientResponse) throws(ClientError) -> JSONValue {
    do throws(JSONError) {
      return try JSONValue(parsing: response.body.bytes)
    } catch {
      throw .malformedResponse("\(error)")
    }
  }

  /// Formats a value for a table: strings without quotes, arrays with commas, null as empty text.
  static func cell(_ value: JSONValue?) -> String {
    guard let value else { return "" }
    switch value.content {
    case .null: return ""
    case .boolean(let truth): return truth ? "yes" : "no"
    case .number(let number): return number.text
    case .string(let text): return text
    case .array(let elements): return elements.map { cell($0) }.joined(separator: ", ")
    case .object(let object): return object.members.map { "\($0.name)=\(cell($0.value))" }.joined(separator: " ")
    }
  }
}
