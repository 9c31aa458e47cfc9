public import Core
public import HTTP
public import JSON

/// The parameters of a query. Those without a value are left out.
public typealias QueryParameters = [(name: String, value: String?)]

/// The JSON field names and query parameters of a paginated list.
public struct ListShape: Sendable {
  let items: String
  /// The parameter that says where a page begins.
  var parameter = "after"
  /// Returns the value of `parameter` for the page after the given one, or nil if there is none.
  let next: @Sendable (JSONValue) -> String?

  public static let management = ListShape(items: "items", next: { $0["next"]?.string })
  public static let history = ListShape(items: "events", parameter: "before", next: { $0["before"]?.string })
  /// The presence members of one topic, which are sorted by their ID.
  public static let members = ListShape(
    items: "members", next: { $0["truncated"]?.boolean == true ? $0["members"]?.array?.last?["id"]?.string : nil })
  /// The topics that have presence members. This list has only one page.
  public static let memberCounts = ListShape(items: "topics", next: { _ in nil })
}

/// Whether a paginated list is complete.
public struct ListEnd: Hashable, Sendable {
  /// Whether the limit ended the list, so that there may be more items.
  public var isCut = false
  /// The nodes and shards that did not answer.
  public var missing: [String] = []
  /// Whether presence members may be missing, because the new leader of a shard is still collecting them.
  public var isPartial = false
}

extension HTTPClient {
  /// The most items that a node returns in one page.
  static let maximumPageSize = 1000

  /// Sends a request, with a JSON body if there is one. Throws if the status is not a success.
  @discardableResult
  public func send(_ method: HTTPMethod, _ path: String, _ query: QueryParameters = [], json: Bytes? = nil)
    throws(ClientError) -> ClientResponse
  {
    let pairs = query.compactMap { parameter in
      parameter.value.map { "\(parameter.name)=\(RequestTarget.percentEncoded($0))" }
    }
    var request = ClientRequest(method, pairs.isEmpty ? path : path + "?" + pairs.joined(separator: "&"))
    if json != nil { request.headers.append(("Content-Type", "application/json")) }
    request.body = json
    return try performExpectingSuccess(request)
  }

  /// Requests the pages of a list, and passes each item to `body`, parsed and as the node wrote it.
  public func list(
    _ path: String, _ query: QueryParameters, shape: ListShape = .management, limit: Int,
    _ body: (JSONValue, Bytes) throws -> Void
  )
    throws -> ListEnd
  {
    var end = ListEnd()
    var after = String?.none
    var left = limit
    // A list with the worst items first has only one page.
    let isRanking = query.contains { $0.name == "sort" && ($0.value ?? "name") != "name" }
    repeat {
      let size = min(left, HTTPClient.maximumPageSize)
      let response = try send(.get, path, query + [("limit", "\(size)"), (shape.parameter, after)])
      let page = try response.document()
      guard let items = page[shape.items]?.array else { throw ClientError.malformedResponse("it is not a list") }
      for item in items.prefix(left) { try body(item, response.body.slice(item.range)) }
      for name in page.missing where !end.missing.contains(name) { end.missing.append(name) }
      after = shape.next(page)
      end.isCut = after != nil || page["truncated"]?.boolean == true || (isRanking && items.count == size)
      if page["partial"]?.boolean == true { end.isPartial = true }
      left -= items.count
    } while after != nil && left > 0
    return end
  }
}

extension JSONValue {
  /// The nodes and shards whose part this response lacks.
  public var missing: [String] { (self["missing"]?.array ?? []).compactMap(\.string) }
}

extension ClientResponse {
  /// Parses the body as JSON.
  public func document() throws(ClientError) -> JSONValue {
    do throws(JSONError) {
      return try JSONValue(parsing: body.bytes)
    } catch {
      throw .malformedResponse("\(error)")
    }
  }
}
