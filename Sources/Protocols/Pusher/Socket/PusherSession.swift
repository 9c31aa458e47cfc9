internal import Access
internal import Core
internal import EdgeKit
internal import HTTPServer
internal import JSON
internal import ShardAPI
internal import WebSocket

/// The WebSocket of one client.
final class PusherSession: ClientProtocol {
  private static let checkInterval = TimeSpan.seconds(PusherLimits.activitySeconds / 2)
  private static let readRetryDelay = TimeSpan.milliseconds(250)

  unowned let service: PusherService
  let socket: SocketID
  let applicationName: String
  var channels = ChannelTable()
  var subscriptionMemory = CompactCursors()
  private(set) var signedIn: (user: PusherUser, proof: ApplicationProof)?
  private var firstMemberID: String?
  private(set) var isReadingDelayed = false

  private var receiver = WebSocketReceiver(role: .server)
  private var lastInput: RunningInstant
  /// See `PusherLimits.unanswered`.
  private var unanswered = 0
  private var isWaitingForAnswers = false

  var edge: EdgeContext { service.edge }

  init(_ service: PusherService, _ application: PusherApplication, _ client: Client) {
    self.service = service
    applicationName = application.name
    lastInput = service.edge.runningTime
    var socket: SocketID
    repeat {
      socket = SocketID(random: service.edge.randomNumber())
    } while !service.edge.publishers.claim(socket.number, for: client)
    self.socket = socket
  }

  var profile: ClientProfile { ClientProfile(service.transport, traits: .deliversItself, subscriber: self) }

  func status(of client: Client) -> ClientStatus {
    var status = ClientStatus(name: Bytes(socket.text))
    status.lastInput = lastInput
    return status
  }

  // MARK: Input

  func isInputPaused(_ client: Client) -> Bool {
    isWaitingForAnswers || client.output.pendingBytes > RequestLimits.queuedResponseBytes
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int {
    lastInput = edge.runningTime
    guard let application = client.application else {
      client.close(with: .unknownApplication, client.recorded(.unknownKey).detail)
      return input.byteCount
    }
    return decode(&input, application, client)
  }

  private func decode(_ bytes: inout MutableRawSpan, _ application: PusherApplication, _ client: Client) -> Int {
    var offset = 0
    while true {
      let mayBeLarge = application.allowsLargeEvents && application.allowsClientEvents
      receiver.limitNextMessage(to: mayBeLarge ? client.largestMessage : PusherLimits.messageBytes)
      switch receiver.next(&bytes, &offset) {
      case .needMore: return offset
      case .message(let message):
        let text = receiver.read(message, in: bytes.bytes) { Bytes(copying: $0) }
        do throws(Problem) { try handle(ClientMessage(text), application, client) } catch {
          client.sendError(error.kind == .tooManyRequests ? .rateLimit : nil, client.recorded(error).detail)
        }
      case let event: guard client.handleControl(event, in: bytes.bytes) else { return bytes.byteCount }
      }
      guard !client.isClosed, client.session === self else { return bytes.byteCount }
      if receiver.isBetweenMessages { client.releaseInput(upTo: offset) }
      isWaitingForAnswers = unanswered >= PusherLimits.unanswered
      if isInputPaused(client) || (offset < bytes.byteCount && client.yieldTurn()) { return offset }
    }
  }

  private func handle(_ message: ClientMessage, _ application: PusherApplication, _ client: Client) throws(Problem) {
    switch message {
    case .ping: client.send("pusher:pong")
    case .pong: break
    case .subscribe(let name, let auth, let channelData):
      do { try subscribe(to: Channel(name), auth, channelData, application, client) } catch {
        refuseSubscription(to: name, error, client)
      }
    case .unsubscribe(let channel): unsubscribe(from: channel, client)
    case .signIn(let auth, let userData):
      do { try signIn(auth, userData, application, client) } catch {
        client.sendError(.unauthorized, client.recorded(error).detail)
      }
    case .event(let name, let channel, let data, let isJSON):
      guard application.allowsClientEvents else {
        throw Problem(.forbidden, "To send client events, set clientEvents for the application.")
      }
      guard channel.needsSignature, let subscription = channels[channel] else {
        throw Problem(.forbidden, "Client events need a subscription to a private or a presence channel.")
      }
      let source = ChannelEvent.Source.client(socket, member: subscription.memberID, isJSON: isJSON)
      let event = ChannelEvent(name: name, channel: channel, data: data, source: source)
      try event.check(for: application)
      try event.publish(in: application, by: client, as: edge.requestNumbers.next())
      expectAnswer()
    }
  }

  private func signIn(_ auth: String, _ userData: String, _ application: PusherApplication, _ client: Client)
    throws(Problem)
  {
    let proof = try application.verify(auth: auth, of: "\(socket.text)::user::\(userData)")
    let user = try PusherUser(userData: userData)
    guard signedIn?.user.id.utf8.elementsEqual(user.id.utf8) ?? true else {
      throw Problem(.conflict, "This connection has signed in as another user.")
    }
    try become(.user(user.id), by: proof, application, client)
    guard client.session === self else { return }
    if signedIn == nil { service.add(client, of: user.id, in: applicationName) }
    signedIn = (user, proof)
    client.send("pusher:signin_success") { $0.member("user_data", userData) }
  }

  /// Registers the connection under a member's ID. Laravel Echo never signs in, so an application knows its connections
  /// only as members. The first ID stays registered until the connection ends; otherwise a user could escape a ban by
  /// leaving the room, and keep its private channels.
  func addMembership(of id: String, _ client: Client) {
    service.add(client, of: id, in: applicationName)
    guard firstMemberID == nil else { return }
    firstMemberID = id
    service.add(client, of: id, in: applicationName)
  }

  /// Changes whom the client counts as. It can close the connection.
  func become(
    _ subject: ApplicationProof.Subject, by proof: ApplicationProof, _ application: PusherApplication, _ client: Client
  ) throws(Problem) {
    let before = client.access.identity
    switch edge.signIns.signIn(client, with: application.clientCredentials(proof, of: subject)) {
    case .accepted(let access): try edge.signIns.use(access, for: client)
    case .refused(let reason): throw Problem(.unauthorized, reason).asRecorded
    case .unavailable, nil: return client.close(with: .reconnectLater, "The node cannot check users at the moment.")
    }
    guard !client.access.identity.isSameUser(as: before) else { return }
    // A connection loses its grants when its user changes, but these were signed for the connection.
    do throws(Problem) {
      for grant in channels.grants { try edge.grants.hold(grant, for: client) }
    } catch { client.close(with: .reconnectLater, error.detail) }
  }

  // MARK: Answers of shards

  func expectAnswer() { unanswered += 1 }

  func answerArrived(_ client: Client) {
    unanswered -= 1
    guard isWaitingForAnswers, unanswered <= PusherLimits.unanswered / 2, client.session === self else { return }
    isWaitingForAnswers = false
    client.resumeInput()
  }

  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    if case .refused(let error) = outcome { client.sendError(nil, Problem(ofPublish: error).detail) }
    answerArrived(client)
  }

  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool {
    guard !socket.isExcluded(from: record) else { return true }
    client.write { service.encoder.append(record.span, into: &$0) }
    client.countDelivery(of: record)
    return true
  }

  // MARK: Events

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .started:
      service.countConnections(1, of: applicationName)
      client.markConnected()
      client.setTimer(after: Self.checkInterval)
      client.send("pusher:connection_established") { json in
        json.member("socket_id", socket.text)
        json.member("activity_timeout", PusherLimits.activitySeconds)
      }
    case .timer:
      client.setTimer(after: Self.checkInterval)
      if exchange(&isReadingDelayed, with: false) { client.continueReading() }
      checkActivity(client)
    // On its next connection, the client asks its application for new signatures.
    case .accessEnded(let end): client.close(with: .reconnectLater, end.explanation)
    case .drain: client.close(with: .reconnect, "This node is draining. Connect again.")
    case .ended:
      leaveAllChannels(client)
      edge.publishers.release(socket.number)
      for case let id? in [signedIn?.user.id, firstMemberID] { service.remove(client, of: id, in: applicationName) }
      service.countConnections(-1, of: applicationName)
    default: client.handleByDefault(event)
    }
  }

  private func checkActivity(_ client: Client) {
    // While the node lets the input wait, silence means nothing.
    if isInputPaused(client) || client.isWaitingForTurn { lastInput = edge.runningTime }
    let silence = edge.runningTime - lastInput
    if silence >= .seconds(2 * PusherLimits.activitySeconds) {
      client.noteDisconnect(.keepAliveTimeout)
      client.close(with: .noPong, "The client has not answered a ping.")
    } else if silence >= .seconds(PusherLimits.activitySeconds) {
      client.write { WebSocketEncoder.append(header: .ping, payloadCount: 0, into: &$0) }
    }
  }

  func handle(_ event: SubscriptionEvent, _ client: Client) {
    switch event {
    case .started(let cursors): for cursor in cursors { readingStarted(cursor, client) }
    case .failed(let error) where !error.isPermanent:
      // The client has no cursor, so it would miss messages if it were disconnected.
      isReadingDelayed = true
      client.setTimer(after: Self.readRetryDelay)
    case .failed(let error): client.close(with: .reconnectLater, Problem(error).detail)
    case .gap: client.close(with: .reconnect, "Events that you have not received no longer exist.")
    case .revoked:
      client.noteDisconnect(.accessRevoked)
      client.close(with: .reconnectLater, AccessEnd.revoked.explanation)
    case .overBudget:
      client.noteDisconnect(.memoryLimit)
      client.close(with: .reconnectLater, "The subscriptions of your connections have used up --user-memory.")
    default: client.handleByDefault(event)
    }
  }
}
