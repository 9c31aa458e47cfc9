internal import Access
public import Core
public import EdgeKit

/// Carries a client's sign of life, its token and its new grants to the event loop that serves its event stream.
public struct StreamRenewal: ClusterQuestion {
  public enum Answer: Coded {
    case unknownStream
    case renewed
    /// Everything else has taken effect. The text says why.
    case grantRefused(String)
    /// The same for a grant that can be sent again later.
    case grantUnchecked(String)

    public static let blanks = [Self.unknownStream, .renewed, .grantRefused(""), .grantUnchecked("")]

    public func coded(by c: Coder) -> Self {
      switch self {
      case .unknownStream: c.kind(0, .unknownStream)
      case .renewed: c.kind(1, .renewed)
      case .grantRefused(let detail): c.kind(2, .grantRefused(c.text(detail, atMost: QuestionLimits.questionBytes)))
      case .grantUnchecked(let detail):
        c.kind(3, .grantUnchecked(c.text(detail, atMost: QuestionLimits.questionBytes)))
      }
    }
  }

  public static let tag: UInt8 = 20
  public static let blanks = [StreamRenewal(stream: "", user: nil, token: Bytes(), grants: [])]
  /// So many grants of the usual size fit into a question.
  public static let maximumGrants = 100

  private let stream: String
  /// Nil for an anonymous client, and empty for one that has signed in without a name.
  private let user: Bytes?
  /// Empty if the client has signed in in another way.
  private let token: Bytes
  private let grants: [Bytes]

  public func coded(by c: Coder) -> Self {
    let limit = QuestionLimits.questionBytes
    return Self(
      stream: c.text(stream, atMost: limit), user: c.optional(user, blank: Bytes()) { c.bytes($0, atMost: limit) },
      token: c.bytes(token, atMost: limit),
      grants: c.list(grants, atMost: Self.maximumGrants, blank: Bytes()) { c.bytes($0, atMost: limit) })
  }

  private static func user(of client: Client) -> Bytes? {
    client.access.identity.isSignedIn ? Bytes(client.access.identity.user ?? "") : nil
  }

  /// Renews a stream with the credentials of a request.
  public static func send(
    to stream: StreamID, grants: [Bytes], with request: Request, then: @escaping (Result<Void, Problem>) -> Void
  ) {
    var token = Bytes()
    if request.edge.isAccessEnforced, case .success(.token(let sent)) = request.session.credentials(request.client) {
      token = sent
    }
    let renewal = Self(stream: stream.description, user: user(of: request.client), token: token, grants: grants)
    request.askNodes(renewal, of: [stream.node]) { then($0.flatMap(outcome)) }
  }

  private static func outcome(of answers: ClusterAnswers<Answer>) -> Result<Void, Problem> {
    for (_, answer) in answers.all {
      switch answer {
      case .unknownStream: continue
      case .renewed: return .success(())
      case .grantRefused(let detail): return .failure(Problem(.forbidden, detail).asRecorded)
      case .grantUnchecked(let detail): return .failure(Problem(.unavailable, detail))
      }
    }
    guard answers.missing.isEmpty else {
      return .failure(Problem(.unavailable, "The node of this stream does not answer. Try again, or reconnect."))
    }
    return .failure(Problem(.notFound, "This stream has ended, or belongs to another user. Reconnect."))
  }

  /// Runs on each event loop of the stream's node. `isAlive` is called if this one serves the stream.
  public func apply(on edge: EdgeContext, isAlive: (Client) -> Void, reply: @escaping (Answer) -> Void) {
    guard let client = StreamID(stream).flatMap(edge.renewals.client), Self.user(of: client) == user else {
      return reply(.unknownStream)
    }
    isAlive(client)
    // The grants come first, because the new token can rely on them for topics that the old token has allowed.
    let finish = { [unowned client] (check: GrantCheck) in
      if !token.isEmpty { edge.renewals.replaceToken(of: client, by: token) }
      guard let problem = check.problem else { return reply(.renewed) }
      reply(problem.isAboutAccess ? .grantRefused(problem.detail) : .grantUnchecked(problem.detail))
    }
    guard !grants.isEmpty else { return finish(GrantCheck()) }
    check(for: client, on: edge, then: finish)
  }

  /// A question arrives outside the turns of the clients. The stream belongs to the same user as the request, so the
  /// signatures are checked in the stream's turn.
  private func check(for client: Client, on edge: EdgeContext, then finish: @escaping (GrantCheck) -> Void) {
    let bytes = grants.reduce(token.count) { $0 + $1.count }
    client.runInTurn(holding: bytes) { [unowned client] in
      // Many renewals can wait for one stream, and they share its turn.
      guard !client.yieldTurn() else { return check(for: client, on: edge, then: finish) }
      if let done = edge.grants.presentInTurns(grants, for: client, heldBytes: bytes, later: finish) { finish(done) }
    }
  }
}
