internal import Core
internal import HTTP
internal import JSON

/// Finds topics and deletes everything that is stored about them: their messages and current values.
public struct TopicDeletion {
  private let client: HTTPClient

  public init(client: HTTPClient) { self.client = client }

  /// Returns the stored topics that match one of the filters, sorted by name, also those whose messages have expired.
  public func topics(matching filters: [String]) throws(ClientError) -> [String] {
    let query = filters.map { "topic=" + RequestTarget.percentEncoded($0) }.joined(separator: "&")
    var found: Set<String> = []
    var position: String? = ""
    while let current = position {
      let page = try client.send(.get, "/v1/topics?\(query)\(current)").document()
      guard let topics = page["topics"]?.array else { throw .malformedResponse("it has no topics") }
      found.formUnion(topics.compactMap(\.string))
      position = (page["cursor"]?.string).map { "&cursor=" + $0 }
    }
    return found.sorted()
  }

  /// Returns an upper bound of what the topics store: it includes expired messages.
  /// Nil if the user is no administrator, there are more filters than a list can have, or a shard does not answer.
  public func size(of filters: [String]) throws(ClientError) -> (messages: Int, bytes: Int)? {
    let page: JSONValue
    do {
      page = try client.send(.get, "/v1/cluster/topics", filters.map { ("topic", $0) } + [("limit", "1")]).document()
    } catch {
      guard case .rejected(let problem) = error, [400, 401, 403].contains(problem.status) else { throw error }
      return nil
    }
    guard page.missing.isEmpty, let messages = page["total"]?["messages"]?.integer,
      let bytes = page["total"]?["bytes"]?.integer
    else { return nil }
    return (messages, bytes)
  }

  /// Lets the brokers erase the expired messages that match, also of topics that they no longer list.
  public func eraseExpired(matching filter: String) throws(ClientError) {
    _ = try client.send(.delete, "/v1/history", [("topic", filter), ("position", "expired")])
  }

  /// Deletes one topic. Returns false if there was nothing to delete.
  public func delete(_ topic: String) throws(ClientError) -> Bool {
    let response = try client.perform(ClientRequest(.delete, RequestTarget.topicPath(topic, under: "/v1/streams/")))
    // 410: the topic was deleted before, but other streams were forked from it.
    if response.status == 404 || response.status == 410 { return false }
    guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
    return true
  }
}
