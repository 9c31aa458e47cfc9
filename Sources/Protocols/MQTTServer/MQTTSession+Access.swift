internal import Access
internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import Security
internal import ShardAPI
internal import ConsumerGroups

/// User names, passwords and tokens: in CONNECT, and while the client is connected.
extension MQTTSession {
  /// Clients that cannot send AUTH publish a new token to this topic. The message is not stored.
  static var tokenTopic: StaticString { "$tidings/auth" }
  /// Clients publish grants for single topics to this topic. The message is not stored.
  static var grantTopic: StaticString { "$tidings/grant" }

  /// Checks the credentials in CONNECT, and opens the session if they are accepted. A client without a token, a
  /// password or a certificate is anonymous.
  func signIn(_ connect: MQTTConnect, _ client: Client) {
    guard edge.isAccessEnforced else { return mqtt.sessions.openSession(self, connect, client) }
    guard let credentials = credentials(connect, client) else {
      guard client.access.permissions != .nothing else {
        client.recordRefusal(.credentials, "The client has sent no password, token or certificate.")
        return mqtt.sessions.rejectConnect(
          self, client, .notAuthorized, "Sign in with a user name and a password, or with a token as the password.")
      }
      return mqtt.sessions.openSession(self, connect, client)
    }
    pending.signIn = .connect(connect)
    if let result = edge.signIns.signIn(client, with: credentials) {
      signedIn(result, client)
    }
  }

  private func credentials(_ connect: MQTTConnect, _ client: Client) -> Credentials? {
    if let token = connect.properties.authenticationData { return .token(token) }
    if let password = connect.password { return .password(user: connect.userName?.text ?? "", password: password) }
    // Over WebSocket, the HTTP upgrade request has already used the certificate, if its origin was allowed to.
    return framing == nil ? edge.socketFacts.credentials(of: client) : nil
  }

  /// Presents the grants in the user properties of CONNECT or SUBSCRIBE. A refused grant fails only the subscription to
  /// its own topic.
  func presentGrants(in properties: MQTTProperties, _ client: Client) throws(Problem) {
    let lists = properties.userProperties(named: "tidings-grant")
    guard !lists.isEmpty else { return }
    try edge.grants.present(list: Bytes(joining: lists.flatMap { [$0, Bytes(",")] }), for: client)
  }

  func presentGrants(published request: MQTTPublishRequest, _ client: Client) {
    do { try edge.grants.present(list: request.payload, for: client) } catch {
      return completePublish(request.ticket, .refused(MQTTReasonCode(ofCredentials: error), error.detail), client)
    }
    completePublish(request.ticket, .accepted, client)
  }

  /// Replaces the client's token.
  func renew(_ token: Bytes, _ packet: PendingSignIn, _ client: Client) {
    guard pending.signIn == nil else {
      return answer(packet, .unavailable("Wait for the answer to the previous token."), client)
    }
    pending.signIn = packet
    if let result = edge.signIns.signIn(client, with: .token(token)) { signedIn(result, client) }
  }

  func signedIn(_ result: SignInResult, _ client: Client) {
    if let packet = pending.signIn.take() { answer(packet, result, client) }
  }

  private func answer(_ packet: PendingSignIn, _ result: SignInResult, _ client: Client) {
    if case .connect(let connect) = packet { return answer(connect, result, client) }
    guard client.isMQTT else { return }
    var refusal: (code: MQTTReasonCode, text: String)?
    do { try edge.signIns.renew(client, with: result) } catch {
      refusal = (MQTTReasonCode(ofCredentials: error), error.detail)
    }
    if case .publish(let ticket) = packet {
      completePublish(ticket, refusal.map { .refused($0.code, $0.text) } ?? .accepted, client)
    } else if let refusal {
      // MQTT requires that the connection ends if a new authentication fails [MQTT-4.12.1-2].
      withChannel(client) { $0.end(refusal.code, refusal.text, at: edge.runningTime, into: &$1) }
    } else {
      withChannel(client) { $0.reauthenticated(into: &$1) }
    }
    if client.isMQTT { edge.signIns.enforceAccess(of: client) }
  }

  private func answer(_ connect: MQTTConnect, _ result: SignInResult, _ client: Client) {
    switch result {
    case .accepted(let access):
      do { try edge.signIns.use(access, for: client) } catch {
        return mqtt.sessions.rejectConnect(self, client, .quotaExceeded, error.detail)
      }
      mqtt.sessions.openSession(self, connect, client)
    case .refused(let reason): mqtt.sessions.rejectConnect(self, client, .badUserNameOrPassword, reason)
    case .unavailable(let reason): mqtt.sessions.rejectConnect(self, client, .serverBusy, reason)
    }
  }

  var otherFilters: [Filter] {
    let sysFilters = subscriptions.totals.sysFilters > 0 ? subscriptions.all.map(\.filter).filter(\.isSysFilter) : []
    return sysFilters + sharedSubscriptions.groups.map(\.name.filter)
  }

  func revoked(_ filters: [Filter], _ client: Client) {
    let revoked = Set(filters)
    // The client is told the filters as it has sent them.
    let groups = sharedSubscriptions.groups.filter { revoked.contains($0.name.filter) }.compactMap {
      sharedSubscriptions[$0]?.filter
    }
    endSubscriptions(filters.filter { subscriptions[$0] != nil }.map(\.bytes) + groups, client)
  }

  /// Ends subscriptions that the client has had a SUBACK for, and tells the client.
  func endSubscriptions(_ lost: [Bytes], _ client: Client) {
    // The notice can exceed the client's maximum packet size. The client would then believe that it is still subscribed.
    guard send(.revoked(lost), client) else { return accessEnded(.revoked, client) }
    // Unlike after UNSUBSCRIBE, a group keeps its messages for other members.
    removeSubscriptions(lost, endsGroups: false, client)
  }

  func accessExpires(at time: WallTime, _ client: Client) {
    if client.access.identity.isFromToken { send(.expires(at: time), client) }
  }

  @discardableResult func send(_ notice: Notice, _ client: Client) -> Bool {
    channel.isConnected && sendNotice(notice.object, to: Bytes("$tidings/\(notice.name)"), client)
  }

  /// How many bytes the channel gets at once. After each part, the remaining input may have to wait for a later turn,
  /// because a short SUBSCRIBE can be expensive. It may also wait for the rate limit `messages`, which delays MQTT
  /// messages instead of refusing them.
  func inputPart(of client: Client) -> Int { client.access.hasRateLimit ? 1024 : 4096 }

  /// For how many seconds the throttled input of a disconnected client is still processed. The rest is then dropped.
  private static let longestLingering = 10

  func throttleChecked(_ client: Client) {
    // The protocol sees the end of the connection only after the throttled input, so the wait needs its own limit.
    // This runs once a second while the client is throttled, so `lingering` counts seconds.
    if client.peerHasShutDown { pending.lingering += 1 }
    guard pending.lingering <= Self.longestLingering else { return client.close() }
    if !client.isThrottled { resumeChannel(client) }
  }

  func accessEnded(_ end: AccessEnd, _ client: Client) {
    withChannel(client) {
      $0.end(
        end == .disconnected ? .administrativeAction : .notAuthorized, end.explanation, at: edge.runningTime, into: &$1)
    }
  }
}

extension MQTTReasonCode {
  /// The code for a token or a grant that was not accepted. Many clients stop trying after "not authorized", so that
  /// code is only for credentials that the node has examined. PUBACK and SUBACK send "server busy" as 0x80.
  init(ofCredentials problem: Problem) {
    switch problem.kind {
    case .unavailable: self = .serverBusy
    case .tooManyRequests: self = .quotaExceeded
    default: self = .notAuthorized
    }
  }
}
