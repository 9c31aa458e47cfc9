public import Access
public import Core
public import Security
internal import ShardAPI

/// Authenticates clients: turns credentials into a `ClientAccess`, which is cached for all clients of the event loop.
public protocol SignInCommands: AnyObject {
  /// Finds out who the client is. If the result is nil, the event `signedIn` follows.
  func signIn(_ client: Client, with credentials: Credentials) -> SignInResult?
  /// Uses the result for all further requests.
  func use(_ access: ClientAccess, for client: Client) throws(Problem)
  func signOut(_ client: Client)
  /// Continues with new credentials of the same user.
  func renew(_ client: Client, with result: SignInResult) throws(Problem)
  /// Ends the subscriptions that the client may no longer have. Call it after telling the client about its new access.
  func enforceAccess(of client: Client)
  /// Whether `signIn` would immediately give the same result for the same credentials.
  func isCurrent(_ access: ClientAccess) -> Bool
}

/// New tokens for clients that cannot send, such as event streams.
public protocol RenewalCommands: AnyObject {
  func streamID(of client: Client) -> StreamID
  /// Nil unless this event loop serves the stream.
  func client(of stream: StreamID) -> Client?
  /// Continues with this token as soon as it is accepted for the same user. A refused token changes nothing.
  func replaceToken(of client: Client, by token: Bytes)
  /// Discards the stream's new token because it was refused. The client can send another.
  func discardToken(of client: Client)
}

/// Manages a client's `TopicGrant`s. A protocol only passes on the signed grants; all of the client's commands then
/// honour them.
public protocol GrantCommands: AnyObject {
  /// Verifies the proof of a `TopicGrant`. The client holds the grant until it expires or is revoked, or the client
  /// becomes another user. Another grant for the same topic replaces it. Without access control, the result is nil.
  @discardableResult func present(_ token: Bytes, for client: Client) throws(Problem) -> TopicGrant?
  /// Holds a grant that comes from an `ApplicationProof`, in the same way.
  func hold(_ grant: TopicGrant, for client: Client) throws(Problem)
  /// Call this only when the client no longer uses the topic.
  func drop(_ topic: Topic, of client: Client)
  /// For a protocol in which each request brings its own grants.
  func dropAll(of client: Client)
  /// Whether the grants alone allow this. `Client.allows` asks the rules and the token too.
  func allow(_ action: Permissions.Action, _ topic: RawSpan, for client: Client) -> Bool
}

/// The result of presenting all grants of a request.
public struct GrantCheck {
  /// The problem of the first grant that failed.
  public private(set) var problem: Problem?
  /// Whether a grant failed for a reason that can pass, for example because the node has no keys yet.
  public private(set) var isUndecided = false

  public init() {}

  fileprivate mutating func add(_ failure: Problem) {
    problem = problem ?? failure
    isUndecided = isUndecided || !failure.isAboutAccess
  }
}

extension GrantCommands {
  /// Presents all grants, so that bad ones cannot hide a good one. A bad grant is not cached, and can cost the check of a
  /// signature, so 1,000 of them would stall the event loop. When the client's turn is over, this returns nil, and a
  /// later turn passes the result to `later`. Meanwhile, the `heldBytes` of the request count for the client's memory.
  public func presentInTurns(
    _ tokens: [Bytes], for client: Client, heldBytes: Int, later: @escaping (GrantCheck) -> Void
  ) -> GrantCheck? {
    present(tokens[...], after: GrantCheck(), for: client, heldBytes: heldBytes, later: later)
  }

  private func present(
    _ tokens: ArraySlice<Bytes>, after earlier: GrantCheck, for client: Client, heldBytes: Int,
    later: @escaping (GrantCheck) -> Void
  ) -> GrantCheck? {
    var check = earlier
    var rest = tokens
    while let token = rest.popFirst() {
      do { try present(token, for: client) } catch {
        check.add(error)
        guard !rest.isEmpty, client.yieldTurn() else { continue }
        client.runInTurn(holding: heldBytes) { [self, rest, check, unowned client] in
          if let done = present(rest, after: check, for: client, heldBytes: heldBytes, later: later) { later(done) }
        }
        return nil
      }
    }
    return check
  }

  /// Presents the grants of one request, and throws the first problem. The other grants still take effect, until
  /// `RequestLimits.refusedGrants` have been refused.
  public func present(_ tokens: [Bytes], for client: Client) throws(Problem) {
    guard tokens.count <= RequestLimits.filters else {
      throw Problem(.badRequest, "A request can have at most \(RequestLimits.filters) grants.")
    }
    var problems: [Problem] = []
    for token in tokens where problems.count < RequestLimits.refusedGrants {
      do { try present(token, for: client) } catch { problems.append(error) }
    }
    if let problem = problems.first { throw problem }
  }

  /// The same for a header or a property, in which commas separate the grants.
  public func present(list: Bytes, for client: Client) throws(Problem) {
    let tokens = list.array.split(maxSplits: RequestLimits.filters) {
      $0 == UInt8(ascii: ",") || $0 == UInt8(ascii: " ")
    }
    try present(tokens.map { Bytes(Array($0)) }, for: client)
  }
}
