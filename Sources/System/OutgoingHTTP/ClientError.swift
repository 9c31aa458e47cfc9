public import Core
internal import JSON

/// An error of a command that connects to a node.
public enum ClientError: Error, Hashable, Sendable {
  case unresolvable(host: String, reason: String)
  case unreachable(address: String, reason: String)
  case timedOut(waitingFor: String)
  case disconnected
  /// The node's certificate is not valid, or the trusted certificates cannot be used.
  case notSecure(address: String, reason: String)
  /// The response is not valid, or not what the request asks for.
  case malformedResponse(String)
  /// The node responded with an error status.
  case rejected(ResponseProblem)
  case file(path: String, reason: String)
  case output(reason: String)
  case input(reason: String)

  /// Whether a retry can succeed.
  public var isTransient: Bool {
    switch self {
    case .unresolvable, .unreachable, .timedOut, .disconnected: true
    case .rejected(let problem): problem.status == 408 || problem.status == 429 || problem.status >= 500
    case .notSecure, .malformedResponse, .file, .output, .input: false
    }
  }

  /// What the user can do about the error, if there is something.
  public var hint: String? {
    switch self {
    case .unresolvable, .unreachable:
      "start a node with 'tidings serve', or connect to another one with --url, TIDINGS_URL or 'tidings context'"
    case .notSecure:
      "check that the URL has the name in the node's certificate; if your own authority has signed it, use --ca FILE or TIDINGS_CA"
    case .malformedResponse: "check that this is the address of a Tidings node"
    case .rejected(let problem) where problem.status == 401:
      "use --token or TIDINGS_TOKEN, or --user NAME and TIDINGS_PASSWORD"
    case .rejected(let problem) where problem.mayBePublished:
      "the message may have been published: check whether it exists, or repeat the command if it had a --key"
    default: nil
    }
  }
}

extension ClientError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .unresolvable(let host, let reason): "cannot resolve \(host): \(reason)"
    case .unreachable(let address, let reason): "cannot reach \(address): \(reason)"
    case .timedOut(let what): "timed out waiting for \(what)"
    case .disconnected: "the node closed the connection"
    case .notSecure(let address, let reason): "no secure connection to \(address): \(reason)"
    case .malformedResponse(let what): "unexpected response: \(what)"
    case .rejected(let problem): problem.description
    case .file(let path, let reason): "\(path): \(reason)"
    case .output(let reason): "cannot write the output: \(reason)"
    case .input(let reason): "cannot read the input: \(reason)"
    }
  }
}

/// An error response: the status, and the content of the problem document if there is one.
public struct ResponseProblem: Hashable, Sendable, CustomStringConvertible {
  public let status: Int
  public let title: String
  public let detail: String
  /// How long the client must wait before it retries.
  public let retryAfter: TimeSpan?
  /// Whether the message may have been published in spite of the error. Only for publishes.
  public let mayBePublished: Bool

  public init(status: Int, title: String, detail: String, retryAfter: TimeSpan? = nil, mayBePublished: Bool = false) {
    self.mayBePublished = mayBePublished
    self.status = status
    self.title = title
    self.detail = detail
    self.retryAfter = retryAfter
  }

  public init(_ response: ClientResponse) {
    let document: JSONValue?
    do throws(JSONError) {
      document = try JSONValue(parsing: response.body.bytes)
    } catch {
      document = nil
    }
    // A node without free connections responds with 503 and no problem document, and so do proxies.
    let fallback =
      response.status >= 500
      ? "\(response.sender) is not available" : "the response of \(response.sender) is not from a Tidings node"
    self.init(
      status: response.status, title: document?["title"]?.string ?? fallback,
      detail: document?["detail"]?.string ?? "", retryAfter: response.retryAfter,
      mayBePublished: document?["outcome"]?.string == "unknown")
  }

  public var description: String {
    detail.isEmpty ? "HTTP \(status): \(title)" : "HTTP \(status) \(title): \(detail)"
  }
}
