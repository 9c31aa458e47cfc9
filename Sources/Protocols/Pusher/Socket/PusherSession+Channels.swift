internal import Access
internal import Presence
internal import Core
internal import EdgeKit
internal import JSON
internal import Reading
internal import ShardAPI

/// One channel of one client, from its request on.
final class ChannelSubscription {
  let channel: Channel
  let topic: Topic
  fileprivate(set) var grant: TopicGrant?
  fileprivate(set) var memberID: String?
  fileprivate var entries: [Holding] = []
  fileprivate var isReading = false
  /// What the client is told when the reading has started. `cached` is a record, or empty.
  fileprivate var confirmation: (roster: Roster, cached: Bytes)?
  fileprivate var confirmationMemory, rosterMemory: Reservation?

  fileprivate init(_ channel: Channel, in application: PusherApplication) {
    self.channel = channel
    topic = channel.topic(in: application.prefix)
  }
}

/// The channels of one client. Unlike a dictionary, it has the same order in each run of a simulation.
struct ChannelTable {
  private var table = ByteKeyTable<ChannelSubscription>()

  subscript(channel: Channel) -> ChannelSubscription? { Bytes(channel.name).withUnsafeBytes { table[$0] } }

  var last: Channel? { table.isEmpty ? nil : table[at: table.count - 1].channel }
  var grants: [TopicGrant] { (0..<table.count).compactMap { table[at: $0].grant } }

  mutating func add(_ subscription: ChannelSubscription) {
    Bytes(subscription.channel.name).withUnsafeBytes { _ = table.insert($0, default: subscription) }
  }

  mutating func remove(_ channel: Channel) -> ChannelSubscription? {
    Bytes(channel.name).withUnsafeBytes { table.remove($0) }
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
    guard member?.isForeign != true else {
      throw Problem(
        .badRequest, "A user_id that begins with \(PusherUser.foreignPrefix) is reserved for other protocols.")
    }
    if let proof { try endAnonymity(by: proof, as: member, application, client) }
    guard client.session === self else { return }
    let subscription = ChannelSubscription(channel, in: application)
    subscription.grant = proof?.grant(for: subscription.topic, mayPublish: channel.needsSignature, at: edge.wallTime)
    subscription.memberID = member?.id
    channels.add(subscription)
    if let member { addMembership(of: member.id, client) }
    do throws(Problem) {
      if let grant = subscription.grant { try edge.grants.hold(grant, for: client) }
      try client.requireAccess(to: [Filter(subscription.topic)])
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
    let isWanted = { [self] in channels[channel] === subscription }
    service.rosters.start(
      in: subscription.topic, as: member?.name(in: applicationName), client, while: isWanted, then: listed)
  }

  /// Few applications sign their users in. Without this, anybody with the key could use up the share of all their clients.
  private func endAnonymity(
    by proof: ApplicationProof, as member: PusherUser?, _ application: PusherApplication, _ client: Client
  ) throws(Problem) {
    let identity = client.access.identity
    guard identity.user == nil, member != nil || !identity.isSignedIn else { return }
    let subject: ApplicationProof.Subject = member.map { .user($0.id) } ?? .nameless(client.address.network.host ?? "")
    do { try become(subject, by: proof, application, client) } catch {
      // Many clients can have one IP address. A client beyond the connection limit continues as an anonymous client,
      // and the edge has recorded the refusal.
      guard error.kind == .tooManyRequests || error.kind == .unavailable else { throw error }
    }
  }

  /// Returns nil if the channel needs no proof.
  private func authorize(_ channel: Channel, _ auth: String?, _ channelData: String?, _ application: PusherApplication)
    throws(Problem) -> ApplicationProof?
  {
    switch channel.kind {
    case .public: return nil
    case .user:
      guard let signedIn, signedIn.user.id.utf8.elementsEqual(channel.rest.utf8) else {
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
    if let member = subscription.entries.first(where: { !$0.key.isEmpty }),
      !roster.rows.contains(where: { $0.key == member.key })
    {
      throw Problem(
        .unavailable, "The cluster has no room for another member. The operator can give the brokers more memory.")
    }
    let position = Position(edge.shard(of: subscription.topic.bytes), roster.offset)
    let start = Cursor(cluster: edge.settings.cluster, positions: [position])
    var request = client.subscriptions.makeRequest()
    try client.subscriptions.add(Filter(subscription.topic), from: .cursor(start), to: &request)
    subscription.isReading = true
    subscription.confirmation = (roster, cached)
    // A client that receives nothing can leave many of these waiting.
    let bytes = roster.rows.reduce(cached.count) { $0 + MemoryLayout<Holding>.stride + $1.key.count + $1.value.count }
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
    client.read(.currentValue(subscription.topic), from: edge.shard(of: subscription.topic.bytes), then: found)
  }

  private func send(cached: Bytes, of channel: Channel, upTo start: Offset, _ client: Client) {
    guard !cached.isEmpty else { return reportMiss(channel, client) }
    cached.withUnsafeBytes { records in
      // A newer one arrives with the subscription.
      for record in RecordSequence(trusting: records) where record.offset <= start {
        client.write { service.encoder.append(record.span, into: &$0) }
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
    do { try service.rosters.announce(&message, causedBy: client) } catch { return client.sendError(nil, error.detail) }
    expectAnswer()
  }

  // MARK: Leaving

  func unsubscribe(from channel: Channel, _ client: Client) {
    guard let subscription = channels.remove(channel) else { return }
    if subscription.isReading { client.subscriptions.unsubscribe(from: [Filter(subscription.topic)]) }
    edge.grants.drop(subscription.topic, of: client)
    leaveRosters(of: subscription, client)
  }

  private func leaveRosters(of subscription: ChannelSubscription, _ client: Client) {
    if let id = subscription.memberID { service.remove(client, of: id, in: applicationName) }
    subscription.entries.forEach(service.rosters.leave)
  }

  /// An anonymous client can have tens of thousands of channels, so all but the first ones end in a job.
  func leaveAllChannels(_ client: Client) {
    var rest = exchange(&channels, with: ChannelTable())
    func step() -> Bool {
      for _ in 0..<Jobs.rowsPerStep {
        guard let channel = rest.last, let subscription = rest.remove(channel) else { return false }
        leaveRosters(of: subscription, client)
      }
      return true
    }
    if step() { edge.jobs.start(step) }
  }
}

extension Roster {
  var users: [PusherUser] { members.map { PusherUser($0) } }
}

extension JSONBuilder {
  fileprivate mutating func addMembers(of roster: Roster) {
    let members = roster.users
    array("ids") { json in for member in members { member.addID(as: nil, to: &json) } }
    object("hash") { json in
      for member in members { json.member(named: member.id) { $0.member(nil, json: member.info) } }
    }
    member("count", members.count)
  }
}
