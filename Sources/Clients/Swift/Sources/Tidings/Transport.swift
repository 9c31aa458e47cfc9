import Foundation

#if canImport(FoundationNetworking)
import FoundationNetworking
#endif

/// Sends a request until it succeeds, or until it is clear that it cannot. Requests go to one node until it fails, and
/// then to the next.
final class Transport: Sendable {
  /// The limit of the random delay doubles each time that all nodes have failed.
  static let firstBackoff = Duration.milliseconds(250)
  static let longestBackoff = Duration.seconds(10)
  /// A node forgets an idempotency key after ten minutes.
  static let longestRetry = Duration.seconds(540)
  /// The seconds of silence after which a node counts as failed. A stream has a heartbeat every 25 s.
  static let requestTimeout: TimeInterval = 10
  static let streamTimeout: TimeInterval = 45

  /// The time to wait after a stream has ended, unless the node has chosen one.
  static var delayAfterBreak: Duration { firstBackoff * Double.random(in: 0...1) }

  /// A request that is safe to repeat.
  struct Request {
    let path: String
    /// Without a body, the method is GET or DELETE.
    let body: Data?
    /// The topics and filters whose grants it needs.
    let topics: [String]
    /// It is percent-encoded.
    var query: String?
    var isStream = false
    var retriesForever = false
    var isDeletion = false
    /// Follows the path, as one segment.
    var topicInPath: String?
    /// The previous stream has just caught up. If this one were compressed too, a busy topic might never become live.
    var hasCaughtUp = false

    var isPublish: Bool { path == "v1/publish" }
  }

  /// `URLComponents` would leave '+' and '&' as they are.
  static func percentEncoded(_ text: String) -> String {
    text.utf8.map { String(format: "%%%02X", $0) }.joined()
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

    func requireNoContent() throws {
      guard case .response(let response, _) = first, response.statusCode == 204 else {
        throw TidingsError.notANode(node, outcome: .unknown)
      }
    }
  }

  let pathWatch = PathWatch()
  let nodes: [URL]
  let credentials: Credentials
  let retryFor: Duration
  let onRetry: @Sendable (TidingsError, Duration) -> Void
  private let route = Locked(Route())

  private struct Route {
    var current = 0
    var wrongAddresses: Set<Int> = []
    var hasReachedNode = false
  }

  /// The end of one try.
  struct Attempt<Value: Sendable>: Sendable {
    let node: Int
    let result: Result<Value, TidingsError>
    var hasNetworkChanged = false
  }

  init(
    nodes: [URL], credentials: Credentials, retryFor: Duration,
    onRetry: @escaping @Sendable (TidingsError, Duration) -> Void
  ) {
    self.nodes = nodes
    self.credentials = credentials
    self.retryFor = retryFor
    self.onRetry = onRetry
  }

  /// Returns what `read` makes of the reply. Its errors are handled like those of the request.
  func send<Value: Sendable>(_ request: Request, read: @Sendable (Reply) async throws -> Value) async throws -> Value {
    let deadline = ContinuousClock.now + retryFor
    var failures = 0
    var outcome = TidingsError.Outcome.refused
    var hasRenewed = false
    while true {
      try pathWatch.checkOpen()
      var proof: Proof?
      var failure: TidingsError
      do {
        let signedIn = try await credentials.get(request.topics.map(Topic.init))
        proof = signedIn
        let attempt = await attempt(request, signedIn, read: read)
        if attempt.hasNetworkChanged { failures = 0 }
        if case .failure(let error) = attempt.result, error.kind == .unavailable, !Task.isCancelled {
          failOver(from: attempt.node)
        }
        return try attempt.result.get()
      } catch let error as TidingsError {
        failure = error
      }
      try Task.checkCancellation()
      try pathWatch.checkOpen()
      if failure.outcome == .unknown { outcome = .unknown }
      failure.outcome = outcome

      if failure.isAboutCredentials, let proof, credentials.canRenew, !hasRenewed {
        // A new token or grant may allow more.
        proof.discard()
        hasRenewed = true
        continue
      }
      guard failure.kind == .unavailable else { throw failure }
      if let wait = failure.retryAfter, !request.retriesForever, .now + wait > deadline { throw failure.asLimit }

      hasRenewed = false
      failures += 1
      var delay = backoff(failures: failures, retryAfter: failure.askedDelay)
      if !request.retriesForever {
        let left = deadline - .now
        if left <= .zero, failures >= nodes.count { throw gaveUp(after: failure) }
        delay = max(.zero, min(delay, left))
      }
      onRetry(failure, delay)
      if try await pathWatch.pause(for: delay) { failures = 0 }
    }
  }

  /// Sends a request once. A failure that is worth another try has the kind `unavailable`.
  func attempt<Value: Sendable>(_ request: Request, _ proof: Proof, read: @Sendable (Reply) async throws -> Value) async
    -> Attempt<Value>
  {
    let index = route.withLock { $0.current }
    var failure: TidingsError
    do {
      let value = try await read(try await exchange(request, at: nodes[index], proof))
      route.withLock { $0.hasReachedNode = true }
      return Attempt(node: index, result: .success(value))
    } catch is PathWatch.ChangedError {
      failure = TidingsError(
        .unavailable, "No answer from \(nodes[index]) since the network has changed.", outcome: .unknown)
      return Attempt(node: index, result: .failure(failure), hasNetworkChanged: true)
    } catch let error as URLError {
      failure = Transport.explain(error, node: nodes[index])
    } catch {
      failure = TidingsError(error)
    }
    if failure.kind == .address {
      // Once a node has answered, this is more likely a proxy that has no node at the moment.
      let isFinal = route.withLock { route in
        route.wrongAddresses.insert(index)
        return route.wrongAddresses.count == nodes.count && !route.hasReachedNode
      }
      if !isFinal { failure.kind = .unavailable }
    }
    return Attempt(node: index, result: .failure(failure))
  }

  /// Moves on from a node that has failed, unless another request has already.
  func failOver(from node: Int) {
    route.withLock { if $0.current == node { $0.current = (node + 1) % nodes.count } }
  }

  /// The error of a request whose time is over.
  func gaveUp(after failure: TidingsError) -> TidingsError {
    var last = failure
    last.description += " Gave up after \(retryFor). Check the address and the cluster, and try again."
    return last
  }

  /// Reports a failure that is not that of a request, and waits until the next attempt is due.
  func backOff(after failure: TidingsError, failures: Int) async throws {
    let delay = backoff(failures: failures, retryAfter: failure.askedDelay)
    onRetry(failure, delay)
    try await pathWatch.pause(for: delay)
  }

  /// Returns a random delay, so that clients that fail together do not retry together.
  func backoff(failures: Int, retryAfter: Duration?) -> Duration {
    // Retry-After says nothing about the other nodes, so they are tried first.
    if let retryAfter, failures % nodes.count == 0 { return retryAfter * Double.random(in: 1...2) }
    let rounds = min((failures - 1) / nodes.count, 16)
    return min(Transport.longestBackoff, Transport.firstBackoff * (1 << rounds)) * Double.random(in: 0...1)
  }

  private func exchange(_ request: Request, at node: URL, _ proof: Proof) async throws -> Reply {
    let (token, grants) = (proof.token.text, proof.grants.map(\.text).filter { !$0.isEmpty })
    let path = node.appendingPathComponent(request.path)
    let rest =
      (request.topicInPath.map { "/\(Transport.percentEncoded($0))" } ?? "") + (request.query.map { "?\($0)" } ?? "")
    var http = URLRequest(url: URL(string: path.absoluteString + rest) ?? path)
    http.httpMethod = request.isDeletion ? "DELETE" : request.body == nil ? "GET" : "POST"
    http.httpBody = request.body
    http.timeoutInterval = request.isStream ? Transport.streamTimeout : Transport.requestTimeout
    http.setValue("application/json", forHTTPHeaderField: "Content-Type")
    let streamType = request.hasCaughtUp ? "text/event-stream" : "text/event-stream; catch-up=gzip"
    http.setValue(request.isStream ? streamType : "application/json", forHTTPHeaderField: "Accept")
    if !token.isEmpty {
      guard token.utf8.allSatisfy({ (0x20...0x7E).contains($0) }) else {
        throw TidingsError(
          .authentication,
          "The token contains a line break or another character that is not allowed in an HTTP header. Check it.")
      }
      http.setValue("Bearer \(token)", forHTTPHeaderField: "Authorization")
    }
    guard grants.allSatisfy({ $0.utf8.allSatisfy { (0x21...0x7E).contains($0) } }) else {
      throw TidingsError(
        .forbidden,
        "The grants function has returned something that is not a token. Leave out a topic that has no grant.")
    }
    if !grants.isEmpty, !request.isPublish, let body = request.body {
      // A header has no room for many.
      http.httpBody = body.addingField("grants", json: try JSONEncoder().encode(grants))
    } else if !grants.isEmpty {
      http.setValue(grants.joined(separator: ","), forHTTPHeaderField: "Tidings-Grant")
    }
    try Task.checkCancellation()
    let exchange =
      request.isStream ? try await Exchange.stream(http, watch: pathWatch) : Exchange(http, watch: pathWatch)
    guard let first = try await exchange.next() else { throw URLError(.networkConnectionLost) }
    if case .response(let response, let body) = first, response.statusCode >= 300 {
      // A topic without a value still has a version.
      if response.statusCode == 404, response.value(forHTTPHeaderField: "Tidings-Head") != nil {
        return Reply(node: node, first: first, exchange: exchange)
      }
      // All paths that this library uses exist on every node. Only a stream, a consumer, a job, or what is to be
      // deleted can be gone.
      let canBeGone =
        request.isDeletion || ["v1/alive", "v1/consumers/", "v1/groups/"].contains(where: request.path.hasPrefix)
      if response.statusCode == 404, !canBeGone { throw TidingsError.notANode(node) }
      var error = TidingsError(
        status: response.statusCode, problem: try? JSONDecoder().decode(Problem.self, from: body), node: node)
      if let seconds = response.value(forHTTPHeaderField: "Retry-After").flatMap({ UInt16($0) }), seconds > 0 {
        error.advisedDelay = .seconds(seconds)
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

extension Data {
  /// Returns this JSON object with one more field, whose value is JSON already.
  func addingField(_ name: String, json: Data) -> Data {
    dropLast() + Data(",\"\(name)\":".utf8) + json + Data("}".utf8)
  }
}
