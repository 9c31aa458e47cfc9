internal import Access
internal import Core
internal import EdgeKit
internal import JSON
internal import Reading
internal import Rosters
internal import ShardAPI

/// One channel of one client, from its request on.
final class ChannelSubscription {
  let channel: Channel
  let topic: Topic
  fileprivate(set) var grant: TopicGrant?
  fileprivate(set) var memberID: String?
  fileprivate var entries: [RosterEntry] = []
  fileprivate var isReading = false
  /// What the client is told when the reading has started. `cached` is a record, or empty.
  fileprivate var confirmation: (roster: Roster, cached: Bytes)?
  fileprivate var confirmationMemory, rosterMemory: Reservation?

  fileprivate init(_ channel: Channel, in application: PusherApplication) {
    self.channel = channel
    topic = channel.topic(in: application.prefix)
  }
}

/// ```
///   signature ─▶ grant ─▶ enter the roster ─▶ its rows at an offset ─▶ the cached event ─▶ read from there ─▶ confirm
/// ```
extension PusherSession: Subscriber {
  var namesSubscriptions: Bool { false }
  var format: EventFormat { service.format }
  func canRead(_ client: Client) -> Bool { !isReadingDelayed }

  func subscribe(
    to channel: Channel, _ auth: String?, _ channelData: String?, _ application: PusherApplication, _ client: Client
  ) throws(Problem) {
    if let existing = channels[channel] {
      if existing.isReading, existing.confirmation == nil {
        client.sendError(nil, "Existing subscription to channel \(channel.name)")
      }
      return
    }
    let proof = try authorize(channel, auth, channelData, application)
    let member = channel.kind == .presence ? try member(channelData) : nil
    let subscription = ChannelSubscription(channel, in: application)
    subscription.grant = proof?.grant(for: subscription.topic, mayPublish: channel.needsSignature, at: edge.wallTime)
    subscription.memberID = member?.id
    channels[channel] = subscription
    do throws(Problem) {
      if let grant = subscription.grant { try client.hold(grant) }
      if let problem = client.refusal(of: [Filter(subscription.topic)]) { throw problem }
      for entry in Announcements.entries(for: channel, of: member, in: application) {
        try service.rosters.enter(entry, client)
        subscription.entries.append(entry)
      }
    } catch {
      unsubscribe(from: channel, client)
      throw error
    }
    subscription.rosterMemory = client.makeReservation(of: subscription.entries.reduce(0) { $0 + $1.memory })
    let listed = step(of: subscription, client) { [self] (roster: Roster) throws(Problem) in
      if channel.isCached {
        readCache(of: subscription, roster, client)
      } else {
        try startReading(subscription, roster, cached: Bytes(), client)
      }
    }
    service.rosters.start(in: subscription.topic, as: member.map { Bytes($0.id) }, client, then: listed)
  }

  /// Returns nil if the channel needs no proof.
  private func authorize(_ channel: Channel, _ auth: String?, _ channelData: String?, _ application: PusherApplication)
    throws(Problem) -> ApplicationProof?
  {
    switch channel.kind {
    case .public: return nil
    case .user:
      guard let signedIn, signedIn.qualifiedID == application.qualify(user: channel.rest) else {
        throw Problem(.forbidden, "Sign in as this user first.")
      }
      return signedIn.proof
    case .private, .presence:
      guard let auth else { throw Problem(.unauthorized, "Auth info required to subscribe to \(channel.name)") }
      let signed = [socket.text, channel.name, channelData].compactMap(\.self)
      return try application.verify(auth: auth, of: signed.joined(separator: ":"))
    }
  }

  private func member(_ channelData: String?) throws(Problem) -> PusherUser {
    if let channelData { return try PusherUser(channelData: channelData) }
    guard let signedIn else {
      throw Problem(.badRequest, "A presence channel needs channel_data, or a user that has signed in.")
    }
    return signedIn.user
  }

  /// Returns what continues with the answer of a shard, unless the client has unsubscribed meanwhile.
  private func step<Answer>(
    of subscription: ChannelSubscription, _ client: Client, _ body: @escaping (Answer) throws(Problem) -> Void
  ) -> (Result<Answer, Problem>) -> Void {
    expectAnswer()
    return { [self] result in
      defer { answerArrived(client) }
      guard channels[subscription.channel] === subscription else { return }
      do throws(Problem) { try body(result.get()) } catch {
        unsubscribe(from: subscription.channel, client)
        refuseSubscription(to: subscription.channel.name, error, client)
      }
    }
  }

  private func startReading(_ subscription: ChannelSubscription, _ roster: Roster, cached: Bytes, _ client: Client)
    throws(Problem)
  {
    if let id = subscription.memberID.map({ Bytes($0) }), !roster.rows.contains(where: { $0.key == id }) {
      throw Problem(.unavailable, "The cluster has no room for another member at the moment.")
    }
    let position = Position(edge.shard(of: subscription.topic.bytes), roster.offset)
    let start = Cursor(cluster: edge.settings.cluster, positions: [position])
    var request = client.subscriptions.makeRequest()
    try client.subscriptions.add(Filter(subscription.topic), from: .cursor(start), to: &request)
    subscription.isReading = true
    subscription.confirmation = (roster, cached)
    // A client that receives nothing can leave many of these waiting.
    let bytes = roster.rows.reduce(cached.count) { $0 + MemoryLayout<RosterRow>.stride + $1.key.count + $1.value.count }
    client.reserve(bytes, in: &subscription.confirmationMemory)
    client.subscriptions.subscribe(request, as: subscription.channel.name)
  }

  /// Only from now on does the client also get the events that are not stored.
  func readingStarted(_ cursor: SubscriptionCursor, _ client: Client) {
    let name = cursor.subscriptionID
    guard let channel = try? Channel(name), let subscription = channels[channel],
      let (roster, cached) = subscription.confirmation.take()
    else { return }
    subscription.confirmationMemory = nil
    client.send("pusher_internal:subscription_succeeded", channel: name) { json in
      if channel.kind == .presence { json.object("presence") { $0.addMembers(of: roster) } }
    }
    // The last count may have been announced before the start.
    if subscription.entries.first?.announces == .count, let count = roster.rows.first?.count {
      client.send(Announcements.count, channel: name) { $0.member("subscription_count", count) }
    }
    if channel.isCached { send(cached: cached, of: channel, upTo: roster.offset, client) }
  }

  func refuseSubscription(to name: String, _ problem: Problem, _ client: Client) {
    client.recorded(problem, topic: Bytes(name))
    // Clients repeat a subscription only on a new connection.
    guard problem.kind != .unavailable, problem.cause == nil else {
      return client.close(with: .reconnectLater, problem.detail)
    }
    client.sendError(nil, problem.detail)
    // This one reaches the handlers of the channel.
    client.send("pusher:subscription_error", channel: name) { json in
      json.member("type", problem.isAboutAccess ? "AuthError" : "SubscriptionError")
      json.member("error", problem.detail)
      json.member("status", Int(problem.kind.rawValue))
    }
  }

  // MARK: Cache channels

  private func readCache(of subscription: ChannelSubscription, _ roster: Roster, _ client: Client) {
    let found = step(of: subscription, client) { [self] (page: ReadReply.Page) throws(Problem) in
      try startReading(subscription, roster, cached: Bytes(joining: page.pieces), client)
    }
    let request = ReadRequest(
      filters: [Filter(subscription.topic)], start: .current, maximumBytes: PusherLimits.messageBytes)
    client.read(request, from: edge.shard(of: subscription.topic.bytes), then: found)
  }

  private func send(cached: Bytes, of channel: Channel, upTo start: Offset, _ client: Client) {
    guard !cached.isEmpty else { return reportMiss(channel, client) }
    cached.withUnsafeBytes { records in
      // A newer one arrives with the subscription.
      for record in RecordSequence(trusting: records) where record.offset <= start {
        client.write { service.encoder.append(record, into: &$0) }
        client.countDelivery(of: record)
      }
    }
  }

  private func reportMiss(_ channel: Channel, _ client: Client) {
    client.send("pusher:cache_miss", channel: channel.name)
    guard let application = client.application, application.hasChannelWebhooks else { return }
    let topic = channel.webhookTopic(in: application.prefix)
    let type = Bytes(Announcements.cacheMiss)
    var message = NewMessage(topic: topic.bytes, type: type.bytes, payload: RawSpan())
    message.draft.flags = .text
    message.number = edge.requestNumbers.next()
    do { try client.publish(&message) } catch { return client.sendError(nil, error.detail) }
    expectAnswer()
  }

  // MARK: Leaving

  func unsubscribe(from channel: Channel, _ client: Client) {
    guard let subscription = channels.removeValue(forKey: channel) else { return }
    if subscription.isReading { client.subscriptions.unsubscribe(from: [Filter(subscription.topic)]) }
    client.dropGrant(for: subscription.topic)
    for entry in subscription.entries { service.rosters.leave(entry, client) }
  }

  func leaveAllChannels(_ client: Client) {
    // The order must be the same in each run of a simulation.
    let all = exchange(&channels, with: [:]).values.sorted { $0.topic.bytes.precedes($1.topic.bytes) }
    for entry in all.flatMap(\.entries) { service.rosters.leave(entry, client) }
  }
}

extension JSONBuilder {
  fileprivate mutating func addMembers(of roster: Roster) {
    let members = roster.members
    array("ids", of: members.map(\.key.text))
    object("hash") { json in
      for member in members { json.member(named: member.key.text) { $0.member(nil, json: member.value) } }
    }
    member("count", members.count)
  }
}
