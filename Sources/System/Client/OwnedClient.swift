internal import HTTP
internal import JSON

/// Lists and removes what clients have created.
public struct OwnedClient {
  private let client: HTTPClient
  private let parameters: [(name: String, value: String?)]

  /// Without an owner or a name, all are selected.
  public init(client: HTTPClient, kind: String, owner: String?, name: String?) {
    self.client = client
    parameters = [("kind", kind), ("owner", owner), ("name", name)]
  }

  public func forEachPage(_ body: (ClientResponse) throws -> Void) throws { try client.forEachPage(of: "/v1/owned", parameters, body) }

  /// Returns the number of removed entries.
  public func remove() throws(ClientError) -> String {
    let response = try client.performExpectingSuccess(ClientRequest(.delete, "/v1/owned" + RequestTarget.query(parameters)))
    return ResponseDocument.cell(try ResponseDocument.parse(response)["removed"])
  }
}

extension HTTPClient {
  /// Requests the pages of a list, until one has no field `next`.
  func forEachPage(of path: String, _ parameters: [(name: String, value: String?)], _ body: (ClientResponse) throws -> Void) throws {
    var after: String?
    repeat {
      let page = try performExpectingSuccess(ClientRequest(.get, path + RequestTarget.query(parameters + [(name: "after", value: after)])))
      try body(page)
      after = try ResponseDocument.parse(page)["next"]?.string
    } while after != nil
  }
}

extension RequestTarget {
  /// The query with the parameters that have a value, including its `?`.
  static func query(_ parameters: [(name: String, value: String?)]) -> String {
    let pairs = parameters.compactMap { parameter in parameter.value.map { "\(parameter.name)=\(percentEncoded($0))" } }
    return pairs.isEmpty ? "" : "?" + pairs.joined(separator: "&")
  }
}
