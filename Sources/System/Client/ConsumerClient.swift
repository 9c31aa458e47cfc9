internal import Core
internal import HTTP
internal import JSON

/// Shows, resets and deletes one consumer.
public struct ConsumerClient {
  private let client: HTTPClient
  private let path: String
  private let owner: QueryParameters

  /// Without an owner, the name means a consumer of the client's own user.
  public init(client: HTTPClient, name: String, owner: String? = nil) {
    self.client = client
    path = RequestTarget.path("/v1/consumers", name)
    self.owner = [("owner", owner)]
  }

  /// The new position of a consumer that is reset.
  public enum ResetTarget: Hashable, Sendable {
    case cursor(String)
    /// `earliest`, `latest`, a duration back from now or an RFC 3339 time.
    case since(String)
  }

  public func fetch() throws(ClientError) -> ClientResponse { try client.send(.get, path, owner) }

  public func delete() throws(ClientError) { try client.send(.delete, path, owner) }

  /// Moves the consumer to a new position, which can be before the current one.
  public func reset(to target: ResetTarget) throws(ClientError) -> ClientResponse {
    let cursor: String
    switch target {
    case .cursor(let text): cursor = text
    case .since(let time):
      // The node resolves a time to a cursor for the topics of a subscription, so the consumer's topics are needed.
      let filters = (try fetch().document()["topics"]?.array ?? []).compactMap(\.string)
      guard !filters.isEmpty else { throw .malformedResponse("the consumer has no topics") }
      cursor = try CursorResolver.resolve(SubscriptionRequest(filters: filters, start: .since(time)), client)
    }
    let body = Bytes.object {
      $0.member("cursor", cursor)
      $0.member("reset", true)
    }
    return try client.send(.post, path + "/ack", owner, json: body)
  }
}
