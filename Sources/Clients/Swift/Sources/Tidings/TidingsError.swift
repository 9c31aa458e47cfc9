import Foundation

/// A request has failed. Its `kind` says what the caller can do, and its `description` says why.
public struct TidingsError: LocalizedError, CustomStringConvertible, Sendable {
  /// The causes of a failure that a caller can tell apart.
  public enum Kind: String, Sendable {
    /// No node has accepted the request within `retryFor`. It can succeed later.
    case unavailable
    /// The account has reached a limit, and has room again only after `retryFor`. See ``TidingsError/retryAfter``.
    case limit
    /// The address is not that of a Tidings node, or its certificate is not trusted.
    case address
    /// The token is missing or not valid.
    case authentication
    /// Neither the token nor a rule allows the request.
    case forbidden
    /// A topic, filter, cursor or option is not valid, or the message is too large.
    case invalidRequest
    /// The message at `before` and all older ones have been removed.
    case positionGone
    /// The topic accepts no more messages.
    case topicClosed
    /// Somebody has published to the topic since the version in `ifMatch`, or the consumer exists with other topics.
    case conflict
    /// The client did not send the message: the client is closed, or an earlier message of the topic failed and may
    /// still be stored.
    case notSent
    /// The publish queue already holds 32 MiB of messages.
    case queueFull
    /// The current values of a filter are more than the client may hold.
    case tooLarge
    /// A message's payload is not the JSON that your application expects.
    case invalidValue
    /// Your application has closed the client or the subscription.
    case closed
  }

  /// Whether a publish that has failed may have stored its message anyway.
  public enum Outcome: String, Sendable {
    /// The message was certainly not stored.
    case refused
    /// The message may be stored, for example because the connection broke before the answer. Publish it again with
    /// ``TidingsError/key``.
    case unknown
  }

  /// The cause of the failure.
  public internal(set) var kind: Kind
  /// What has happened and what to do about it, for people to read.
  public internal(set) var description: String
  /// The HTTP status, if there was a response.
  public internal(set) var status: Int?
  /// For a publish: what has happened to the message.
  public internal(set) var outcome = Outcome.refused
  /// For a publish: its idempotency key. Publish again with this key to avoid a duplicate.
  public internal(set) var key: String?
  /// For a subscription: its filters that are refused. It is empty if the node has not listed them.
  public internal(set) var topics: [String] = []
  /// Set if the account has reached a limit: how long it must wait. If that is beyond `retryFor`, the request fails at
  /// once, and its `kind` is ``Kind/limit``.
  public internal(set) var retryAfter: Duration?
  /// How long any other response asks the client to wait.
  var advisedDelay: Duration?
  /// If a node has refused all filters of a request: the reason for each.
  var refusals: [TidingsError] = []

  /// The same text as ``description``.
  public var errorDescription: String? { description }

  /// How long the response asks the client to wait, for whatever reason.
  var askedDelay: Duration? { retryAfter ?? advisedDelay }

  /// Whether a new token or a new grant might help.
  var isAboutCredentials: Bool { kind == .authentication || kind == .forbidden }

  /// Gives any error of the library a kind.
  init(_ error: any Error) { self = error as? TidingsError ?? TidingsError(.unavailable, "\(error)") }

  /// Creates an error, for example in a token function or in your tests.
  public init(_ kind: Kind, _ description: String, outcome: Outcome = .refused) {
    self.kind = kind
    self.description = description
    self.outcome = outcome
  }

  /// Converts the error response of a node, or of a proxy in front of it. `conflict` is the meaning of the status 409
  /// for this request.
  init(status: Int, problem: Problem?, node: URL, conflict: Kind = .conflict) {
    let detail = problem?.detail ?? "\(node) answers with status \(status)."
    switch status {
    case 408, 425, 429, 500, 502...504, 506...:
      self.init(.unavailable, detail, outcome: status >= 500 && problem?.outcome != "refused" ? .unknown : .refused)
    case 401: self.init(.authentication, "\(detail) Check the client's token.")
    case 403: self.init(.forbidden, "\(detail) Check the topic, the token and the node's access rules.")
    case 409: self.init(conflict, detail)
    case 410 where problem != nil: self.init(.positionGone, detail)
    case 412: self.init(.conflict, detail)
    case 413: self.init(.invalidRequest, "\(detail) Send a smaller message.")
    case _ where problem != nil: self.init(.invalidRequest, detail)
    default: self = .notANode(node)
    }
    self.status = status
    topics = problem?.topics ?? []
    retryAfter = problem?.retryAfter.map { .seconds($0) }
    refusals = problem?.refused?.map { TidingsError($0, node: node) } ?? []
  }

  init(_ refused: Problem.Refused, node: URL) {
    let problem = Problem(status: refused.status, detail: refused.detail, topics: [refused.topic])
    self.init(status: refused.status, problem: problem, node: node)
  }

  /// The same error, for a request that does not wait for its limit.
  var asLimit: TidingsError {
    var error = self
    error.kind = .limit
    return error
  }

  static func tooLarge(limit: Int) -> TidingsError {
    TidingsError(
      .tooLarge,
      "The values of the filter need more than \(limit) bytes. Use a narrower filter, or a state with a higher maxBytes."
    )
  }

  static func notANode(_ node: URL, outcome: Outcome = .refused) -> TidingsError {
    TidingsError(.address, "\(node) answers, but it is not a Tidings node. Check the address.", outcome: outcome)
  }
}

/// The error document of a node.
struct Problem: Decodable {
  /// Why a node does not serve one filter.
  struct Refused: Decodable {
    let topic, detail: String
    let status: Int
  }

  let status: Int
  let detail: String
  var outcome: String?
  var topics: [String]?
  var refused: [Refused]?
  var retryAfter: UInt32?
}
