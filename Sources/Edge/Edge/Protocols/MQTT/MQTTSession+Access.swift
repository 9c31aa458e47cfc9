internal import Access
internal import Core
internal import Feeds
internal import Sessions
internal import Security
internal import MQTT
internal import SharedSubscriptions

/// User names, passwords and tokens: in CONNECT, and while the client is connected.
extension MQTTSession {
  /// Clients without the packet AUTH publish a new token to this topic. It is not stored.
  static var tokenTopic: StaticString { "$tidings/auth" }

  /// Continues with the connection if the client may connect. A client that sends neither a password nor a certificate signs in as nobody.
  func signIn(_ connect: MQTTConnect, _ connection: Connection) {
    let forwardedFor = pending.forwardedFor.take()
    guard edge.access.isEnforced else { return openSession(connect, connection) }
    guard let credentials = credentials(connect, connection) else {
      guard connection.access.permissions != .nothing else {
        return rejectConnect(connection, .notAuthorized, "Sign in with a user name and a password, or with a token as the password.")
      }
      return openSession(connect, connection)
    }
    pending.signIn = .connect(connect)
    if let result = edge.access.signIn(connection, with: credentials, forwardedFor: forwardedFor) {
      signedIn(result, connection)
    }
  }

  private func credentials(_ connect: MQTTConnect, _ connection: Connection) -> Credentials? {
    if let token = connect.properties.authenticationData { return .token(token) }
    if let password = connect.password { return .password(user: connect.userName?.text ?? "", password: password) }
    // The request that opened a WebSocket has used the certificate already, if its page may do that.
    return framing == nil ? edge.host.credentials(of: connection.socket) : nil
  }

  /// Replaces the client's token.
  func renew(_ token: Bytes, _ packet: PendingSignIn, _ connection: Connection) {
    guard pending.signIn == nil else { return answer(packet, .unavailable("Wait for the answer to the previous token."), connection) }
    pending.signIn = packet
    if let result = edge.access.signIn(connection, with: .token(token)) { signedIn(result, connection) }
  }

  func signedIn(_ result: SignInResult, _ connection: Connection) {
    if let packet = pending.signIn.take() { answer(packet, result, connection) }
  }

  private func answer(_ packet: PendingSignIn, _ result: SignInResult, _ connection: Connection) {
    if case .connect(let connect) = packet { return answer(connect, result, connection) }
    guard connection.isMQTT else { return }
    let refusal = edge.access.renew(connection, with: result)
    if case .publish(let ticket) = packet {
      completePublish(ticket, refusal.map { .refused(.notAuthorized, $0) } ?? .accepted, connection)
    } else if let refusal {
      // [MQTT-4.12.1-2].
      withChannel(connection) { $0.end(.notAuthorized, refusal, at: edge.host.instant, into: &$1) }
    } else {
      withChannel(connection) { $0.reauthenticated(into: &$1) }
    }
    if connection.isMQTT { edge.access.enforce(on: connection) }
  }

  private func answer(_ connect: MQTTConnect, _ result: SignInResult, _ connection: Connection) {
    switch result {
    case .accepted(let access):
      if let reason = edge.access.apply(access, to: connection) { return rejectConnect(connection, .quotaExceeded, reason) }
      // A user cannot publish more by connecting again.
      countPublish(connection, 0)
      openSession(connect, connection)
    case .refused(let reason): rejectConnect(connection, .badUserNameOrPassword, reason)
    case .unavailable(let reason): rejectConnect(connection, .serverBusy, reason)
    }
  }

  var otherFilters: [Filter] {
    let sysFilters = subscriptions.totals.sysFilters > 0 ? subscriptions.all.map(\.filter).filter(\.isSysFilter) : []
    return sysFilters + sharedSubscriptions.groups.map(\.name.filter)
  }

  func revoked(_ filters: [Filter], _ connection: Connection) {
    let revoked = Set(filters)
    // The client is told the filters as it has sent them.
    let groups = sharedSubscriptions.groups.filter { revoked.contains($0.name.filter) }.compactMap { sharedSubscriptions[$0]?.filter }
    let lost = filters.filter { subscriptions[$0] != nil }.map(\.bytes) + groups
    guard send(.revoked(lost), connection) else { return accessEnded(.revoked, connection) }
    // Unlike after UNSUBSCRIBE, a group keeps its messages for other members.
    removeSubscriptions(lost, endsGroups: false, connection)
  }

  func accessExpires(at time: WallTime, _ connection: Connection) {
    if connection.access.identity.isFromToken { send(.expires(at: time), connection) }
  }

  @discardableResult private func send(_ notice: AccessNotice, _ connection: Connection) -> Bool {
    channel.isConnected && sendNotice(Bytes("{\(notice.members.text)}"), to: Bytes("$tidings/\(notice.name)"), connection)
  }

  /// Counts a message that was accepted. If the user has published too many, none is refused: the client's next messages wait.
  func countPublish(_ connection: Connection, _ count: Int = 1) {
    guard mustWait(after: count, connection), !isThrottled else { return }
    isThrottled = true
    edge.access.throttled.append(connection.key)
  }

  /// How much input is processed at once. The messages of a user with a limit are counted after each part.
  func inputPart(of connection: Connection, _ count: Int) -> Int { connection.access.limits.messages == nil ? count : min(count, 1024) }

  /// How many seconds the last messages of a client that has gone can wait.
  private static let longestLingering = 10

  private func mustWait(after count: Int, _ connection: Connection) -> Bool {
    guard let limit = connection.access.limits.messages, let usage = connection.access.usage else { return false }
    return usage.update { $0.mustWait(after: count, perSecond: limit, at: edge.host.instant) }
  }

  func mayPublishAgain(_ connection: Connection) {
    // The end of the connection is behind the input that waits.
    if connection.peerHasShutDown { pending.lingering += 1 }
    guard pending.lingering <= Self.longestLingering else { return edge.close(connection) }
    guard !mustWait(after: 0, connection) else { return edge.access.throttled.append(connection.key) }
    isThrottled = false
    resumeChannel(connection)
  }

  func accessEnded(_ end: AccessEnd, _ connection: Connection) {
    withChannel(connection) { $0.end(.notAuthorized, end.explanation, at: edge.host.instant, into: &$1) }
  }
}
