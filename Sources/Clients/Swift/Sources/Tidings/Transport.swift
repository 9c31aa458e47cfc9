import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// Sends a request until it succeeds, or until it is clear that it cannot. Requests go to one node until it fails, and
/// then to the next.
actor Transport {
  /// The limit of the random delay doubles each time that all nodes have failed.
  static let firstBackoff = Duration.milliseconds(250)
  static let longestBackoff = Duration.seconds(10)
  /// A node forgets an idempotency key after ten minutes.
  static let longestRetry = Duration.seconds(540)
  /// The seconds of silence after which a node counts as failed. A stream has a heartbeat every 25 s.
  static let requestTimeout: TimeInterval = 10
  static let streamTimeout: TimeInterval = 45
  /// With this many grants, the client forgets them all, and asks again for those that it needs.
  static let maximumGrants = 100_000

  /// A request that is safe to repeat.
  struct Request {
    let path: String
    /// Without a body, the method is GET.
    let body: Data?
    /// The topics and filters whose grants it needs.
    let topics: [String]
    /// It is percent-encoded.
    var query: String?
    var isStream = false
    var retriesForever = false
  }

  /// The first part of a successful response, and the means to read the others.
  struct Reply {
    let node: URL
    let first: Exchange.Part
    let exchange: Exchange

    func decode<Value: Decodable>(_ type: Value.Type) throws -> Value {
      guard case .response(_, let body) = first, let value = try? JSONDecoder().decode(type, from: body) else {
        throw TidingsError.notANode(node, outcome: .unknown)
      }
      return value
    }
  }

  private let nodes: [URL]
  private let tokens: TokenCache?
  private let grant: (@Sendable (String) async throws -> String?)?
  /// By the bytes of the topic, because different topics can be equal as strings.
  private var grants: [Data: TokenCache] = [:]
  private let retryFor: Duration
  private let onRetry: @Sendable (TidingsError, Duration) -> Void
  private var current = 0
  private var hasReachedNode = false

  init(
    nodes: [URL], tokens: TokenCache?, grant: (@Sendable (String) async throws -> String?)?, retryFor: Duration,
    onRetry: @escaping @Sendable (TidingsError, Duration) -> Void
  ) {
    self.nodes = nodes
    self.tokens = tokens
    self.grant = grant
    self.retryFor = retryFor
    self.onRetry = onRetry
  }

  /// Returns what `read` makes of the reply. Its errors are handled like those of the request.
  func send<Value: Sendable>(_ request: Request, read: @Sendable (Reply) async throws -> Value) async throws -> Value {
    let deadline = ContinuousClock.now + retryFor
    var failures = 0
    var wrongAddresses: Set<Int> = []
    var outcome = TidingsError.Outcome.refused
    var hasRenewed = false
    let caches = grantCaches(of: request.topics)
    while true {
      let index = current
      var token: String?
      var proofs: [String?] = []
      var failure: TidingsError
      do {
        for cache in caches { proofs.append(try await value(of: cache, named: "grant")) }
        token = try await value(of: tokens, named: "token")
        let result = try await read(
          try await attempt(request, at: nodes[index], token: token, grants: proofs.compactMap { $0 }))
        hasReachedNode = true
        return result
      } catch let error as TidingsError {
        failure = error
      } catch let error as URLError {
        try Task.checkCancellation()
        failure = Transport.explain(error, node: nodes[index])
      }
      if failure.outcome == .unknown { outcome = .unknown }
      failure.outcome = outcome

      switch failure.kind {
      case .authentication, .forbidden:
        // A new token or grant may allow more.
        guard tokens != nil || !caches.isEmpty, !hasRenewed else { throw failure }
        await tokens?.discard(token)
        for (cache, proof) in zip(caches, proofs) { await cache.discard(proof) }
        hasRenewed = true
        continue
      case .address:
        wrongAddresses.insert(index)
        // Once a node has answered, this is more likely a proxy that has no node at the moment.
        if wrongAddresses.count == nodes.count, !hasReachedNode { throw failure }
      case .unavailable: break
      case .invalidRequest, .positionGone, .topicClosed, .conflict: throw failure
      }

      hasRenewed = false
      failures += 1
      // Another request may have moved on already.
      if index == current { current = (index + 1) % nodes.count }
      var delay = backoff(failures: failures, retryAfter: failure.retryAfter)
      if !request.retriesForever {
        let left = deadline - .now
        if left <= .zero, failures >= nodes.count {
          var last = TidingsError(
            .unavailable, "\(failure) Gave up after \(retryFor). Check the address and the cluster, and try again.")
          last.status = failure.status
          last.outcome = outcome
          throw last
        }
        delay = max(.zero, min(delay, left))
      }
      onRetry(failure, delay)
      try await Task.sleep(for: delay)
    }
  }

  /// Returns a random delay, so that clients that fail together do not retry together.
  private func backoff(failures: Int, retryAfter: Duration?) -> Duration {
    // Retry-After says nothing about the other nodes, so they are tried first.
    if let retryAfter, failures % nodes.count == 0 { return retryAfter * Double.random(in: 1...2) }
    let rounds = min((failures - 1) / nodes.count, 16)
    return min(Transport.longestBackoff, Transport.firstBackoff * (1 << rounds)) * Double.random(in: 0...1)
  }

  /// A filter with wildcards has no grant.
  private func grantCaches(of filters: [String]) -> [TokenCache] {
    guard let grant else { return [] }
    if grants.count >= Transport.maximumGrants { grants = [:] }
    return filters.filter { !$0.utf8.contains(UInt8(ascii: "+")) && !$0.utf8.contains(UInt8(ascii: "#")) }.map {
      topic in
      let cache = grants[Data(topic.utf8)] ?? TokenCache { try await grant(topic) }
      grants[Data(topic.utf8)] = cache
      return cache
    }
  }

  private func value(of cache: TokenCache?, named name: String) async throws -> String? {
    do {
      return try await cache?.get()
    } catch let error as URLError {
      throw TidingsError(.unavailable, "The \(name) function has failed: \(error.localizedDescription).")
    }
  }

  private func attempt(_ request: Request, at node: URL, token: String?, grants: [String]) async throws -> Reply {
    let path = node.appendingPathComponent(request.path)
    var http = URLRequest(url: request.query.flatMap { URL(string: "\(path.absoluteString)?\($0)") } ?? path)
    http.httpMethod = request.body == nil ? "GET" : "POST"
    http.httpBody = request.body
    http.timeoutInterval = request.isStream ? Transport.streamTimeout : Transport.requestTimeout
    http.setValue("application/json", forHTTPHeaderField: "Content-Type")
    http.setValue(request.isStream ? "text/event-stream" : "application/json", forHTTPHeaderField: "Accept")
    if let token {
      guard token.utf8.allSatisfy({ (0x20...0x7E).contains($0) }) else {
        throw TidingsError(
          .authentication, "The token contains a line break or another character that a header cannot have. Check it.")
      }
      http.setValue("Bearer \(token)", forHTTPHeaderField: "Authorization")
    }
    guard grants.allSatisfy({ $0.utf8.allSatisfy { (0x21...0x7E).contains($0) } }) else {
      throw TidingsError(
        .forbidden,
        "The grant function has returned something that is not a token. Return nil for a topic without a grant.")
    }
    if !grants.isEmpty, request.path != "v1/publish", let body = request.body {
      // A header has no room for many.
      http.httpBody = try body.dropLast() + Data(",\"grants\":".utf8) + JSONEncoder().encode(grants) + Data("}".utf8)
    } else if !grants.isEmpty {
      http.setValue(grants.joined(separator: ","), forHTTPHeaderField: "Tidings-Grant")
    }
    try Task.checkCancellation()
    let exchange = request.isStream ? try await Exchange.stream(http) : Exchange(http)
    guard let first = try await exchange.next() else { throw URLError(.networkConnectionLost) }
    if case .response(let response, let body) = first, response.statusCode >= 300 {
      // All paths that this library uses exist on every node, except those of deleted consumers.
      if response.statusCode == 404, !request.path.hasPrefix("v1/consumers/") { throw TidingsError.notANode(node) }
      var error = TidingsError(
        status: response.statusCode, problem: try? JSONDecoder().decode(Problem.self, from: body), node: node)
      if let seconds = response.value(forHTTPHeaderField: "Retry-After").flatMap({ UInt16($0) }), seconds > 0 {
        error.retryAfter = .seconds(seconds)
      }
      throw error
    }
    return Reply(node: node, first: first, exchange: exchange)
  }

  private static func explain(_ error: URLError, node: URL) -> TidingsError {
    let reason = error.localizedDescription
    let refusedTLS: [URLError.Code] = [
      .serverCertificateUntrusted, .serverCertificateHasUnknownRoot, .serverCertificateHasBadDate,
      .serverCertificateNotYetValid,
      .appTransportSecurityRequiresSecureConnection,
    ]
    switch error.code {
    case .cannotConnectToHost, .cannotFindHost, .dnsLookupFailed:
      return TidingsError(.unavailable, "Cannot reach \(node): \(reason).")
    // On Linux, only the text of libcurl has the reason.
    case _
    where refusedTLS.contains(error.code) || reason.contains("certificate") || reason.contains("wrong version number"):
      return TidingsError(
        .address, "TLS with \(node) has failed: \(reason). Check the address, and that the system trusts the node's CA."
      )
    default:
      return TidingsError(.unavailable, "No answer from \(node): \(reason).", outcome: .unknown)
    }
  }
}
