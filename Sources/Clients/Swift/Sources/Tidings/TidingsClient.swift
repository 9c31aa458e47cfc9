import Foundation

/// A client of one cluster. Tasks can share it, and it needs no cleanup. Cancelling a task ends its request.
public struct TidingsClient: Sendable {
  /// Returns the user's grants by topic, and leaves out the topics that the user may not open.
  public typealias Grants = @Sendable (_ topics: [String]) async throws -> [String: String]

  let transport: Transport
  let publisher: Publisher
  let presenceHub: PresenceHub

  /// Creates a client for the node at this address.
  ///
  /// The other parameters are those of ``init(_:retryFor:token:grants:onRetry:)-([String],_,_,_,_)``.
  public init(
    _ address: String, retryFor: Duration = .seconds(60), token: (@Sendable () async throws -> String?)? = nil,
    grants: Grants? = nil, onRetry: (@Sendable (TidingsError, Duration) -> Void)? = nil
  ) throws {
    try self.init([address], retryFor: retryFor, token: token, grants: grants, onRetry: onRetry)
  }

  /// Creates a client. It uses the first address until that fails, and then the next.
  ///
  /// - Parameters:
  ///   - addresses: The addresses of nodes of one cluster, such as `http://127.0.0.1:8080`.
  ///   - retryFor: How long a request is retried. Subscriptions and states are retried without a limit.
  ///   - token: Returns the token to sign in with. It is called again before the token expires, and once after a
  ///     refusal. If it throws or takes more than 10 s, it is retried like a request. If the user is signed out, throw a
  ///     ``TidingsError`` of the kind ``TidingsError/Kind/authentication``, which ends the request.
  ///   - grants: Is called when the client first uses topics that the token does not allow, and again like `token`.
  ///     Topics that are used together share one call.
  ///   - onRetry: Is told each failure that will be retried, also of these two functions, and the delay. By default,
  ///     retries are written to standard error.
  public init(
    _ addresses: [String], retryFor: Duration = .seconds(60), token: (@Sendable () async throws -> String?)? = nil,
    grants: Grants? = nil, onRetry: (@Sendable (TidingsError, Duration) -> Void)? = nil
  ) throws {
    let nodes = addresses.compactMap { URL(string: $0) }.filter {
      ["http", "https"].contains($0.scheme) && $0.host?.isEmpty == false && $0.user == nil && $0.query == nil
        && $0.fragment == nil && ($0.port ?? 0) <= UInt16.max
    }
    guard !nodes.isEmpty, nodes.count == addresses.count else {
      // The message does not repeat the address, which may contain a password.
      throw TidingsError(
        .address,
        "An address is missing or not valid. Write it like http://127.0.0.1:8080, and pass credentials in token.")
    }
    guard (.zero...Transport.longestRetry).contains(retryFor) else {
      throw TidingsError(
        .invalidRequest,
        "retryFor must be at most \(Transport.longestRetry). A later retry could store a message twice.")
    }
    transport = Transport(
      nodes: nodes, credentials: Credentials(token: token, grants: grants), retryFor: retryFor,
      onRetry: onRetry ?? Self.logRetry)
    publisher = Publisher(transport: transport)
    presenceHub = PresenceHub(transport: transport)
  }

  private static let logRetry: @Sendable (TidingsError, Duration) -> Void = { error, delay in
    Tidings.log("\(error) Retrying in \(Int(delay / .milliseconds(1))) ms.")
  }

  /// Starts a subscription, and returns when it has started. During an outage, it waits until the task is cancelled.
  ///
  /// - Parameter filter: A topic, or a filter in which `+` matches one level and `#` all remaining ones.
  /// - Parameter start: Where the subscription starts.
  /// - Parameter consumer: A name under which the cluster stores the progress. A consumer that exists ignores `start`,
  ///   and begins after the last ``TidingsSubscription/acknowledge(_:)``.
  /// - Parameter newest: Whether a subscription that is behind gets only the newest message of each topic.
  /// - Parameter deletions: Adds a message of the type `tidings.deleted` when a topic is deleted: drop that topic's
  ///   earlier messages. The subscription then stays open when its topics are closed.
  public func subscribe(
    _ filter: String, from start: Start = .latest, consumer: String? = nil, newest: Bool = false,
    deletions: Bool = false
  )
    async throws -> TidingsSubscription
  {
    try await subscribe([filter], from: start, consumer: consumer, newest: newest, deletions: deletions)
  }

  /// Starts one subscription for several filters. The list can be empty; see ``TidingsSubscription/add(_:from:)``.
  ///
  /// If the user may not read one of them, or no longer, the subscription throws ``TidingsError/Kind/forbidden``. With
  /// `onRefused` it continues with the others, and tells this function. The refusal of its last filter is still thrown,
  /// unless you have added or removed filters.
  ///
  /// If you resume from a stored cursor with more filters than before, name the new ones in `added` too. Otherwise they
  /// may replay all their stored messages.
  public func subscribe(
    _ filters: [String], from start: Start = .latest, added: [String] = [], consumer: String? = nil,
    newest: Bool = false, deletions: Bool = false,
    onRefused: (@Sendable (_ filter: String, TidingsError) -> Void)? = nil
  ) async throws -> TidingsSubscription {
    guard consumer == nil || onRefused == nil else {
      throw TidingsError(
        .invalidRequest, "A consumer cannot skip a topic that is refused. Pass either consumer or onRefused.")
    }
    return try await TidingsSubscription(
      filters, start: start, added: added, consumer: consumer, newest: newest, deletions: deletions,
      onRefused: onRefused,
      transport: transport)
  }

  /// Returns the messages of one filter after the state that `load` has fetched, like
  /// ``follow(_:loadTimeout:load:)-([String],_,_)``.
  public func follow(
    _ filter: String, loadTimeout: Duration = .seconds(30), load: @escaping @Sendable () async throws -> String
  ) -> Changes {
    follow([filter], loadTimeout: loadTimeout, load: load)
  }

  /// Returns the messages after the state that `load` has fetched, and calls it again after a gap.
  ///
  /// - Parameters:
  ///   - filters: The topics or filters whose messages change the state.
  ///   - loadTimeout: After this time, `load` is cancelled. Then, and after a `URLError`, the client's `onRetry` is
  ///     told, and `load` is called again.
  ///   - load: Fetches the state, and returns the cursor after it: that of `tidings.cursor()` in PostgreSQL, or else
  ///     that of a subscription which it has begun before it loads. With the latter, messages can repeat what the state
  ///     already has.
  public func follow(
    _ filters: [String], loadTimeout: Duration = .seconds(30), load: @escaping @Sendable () async throws -> String
  ) -> Changes {
    Changes(client: self, filters: filters, timeout: loadTimeout, load: load)
  }

  /// Reports that the network has changed, or that the app is in the foreground again.
  ///
  /// A connection can be dead without any sign of it. Within 1.5 s, the client replaces all its connections and repeats
  /// the requests that still wait. Subscriptions continue at their cursors.
  public func checkConnection() {
    Sessions.delegate.avoidPresentConnections()
    transport.pathWatch.reportChange()
  }

  /// Ends all calls, subscriptions and states, for example when the user signs out. Later calls fail.
  ///
  /// It does not wait for the publish queue: a message that was on its way fails with the outcome
  /// ``TidingsError/Outcome/unknown``, and the others with ``TidingsError/Kind/notSent``.
  public func close() {
    transport.pathWatch.close()
    Task { await publisher.advance() }
  }

  /// Returns the newest `limit` messages of a topic, or those before the message at the position `before`, oldest
  /// first.
  ///
  /// To scroll back, pass the ``Message/position`` of the oldest message that you have. A result with fewer than
  /// `limit` messages has reached the beginning of what is stored.
  ///
  /// With the cursor at which a subscription has started or added a filter as `upTo`, the result ends exactly where
  /// that subscription begins.
  ///
  /// - Throws: ``TidingsError/Kind/positionGone`` if the message at `before` and all older ones are gone.
  public func history(_ topic: String, before: String? = nil, upTo: String? = nil, limit: Int = 50) async throws
    -> [Message]
  {
    var messages: [Message] = []
    var before = before
    // A response can end before the limit: it has a maximum size, and the end of a topic counts as a message.
    while messages.count < limit {
      let query = HistoryPage.query(topic: topic, before: before, upTo: upTo, limit: limit - messages.count)
      do {
        let request = Transport.Request(path: "v1/history", body: nil, topics: [topic], query: query)
        let page = try await transport.send(request) { try HistoryPage($0) }
        messages += page.messages
        before = page.before
      } catch let error as TidingsError where error.kind == .positionGone && !messages.isEmpty {
        // Retention has passed between two responses.
        break
      }
      if before == nil { break }
    }
    return messages.reversed()
  }
}
