internal import Clocks
public import Core
public import EdgeKit
public import JSON
internal import Reading
internal import Security
internal import ShardAPI

/// Presence of clients on topics, and notifications about it.
public final class PresenceService: TopicHolder {
  /// Is told that the client has entered a topic, or why it cannot enter or watch it.
  public typealias Answer = (Result<Void, Problem>) -> Void

  /// The topics that a connection has entered or watches.
  private final class ConnectionPresence {
    var memberships: [Seat] = []
    var watches: [Seat] = []
    /// Whether it is in `slowClients`.
    var isSlow = false
    /// When the node next checks that the client is still there, and when it last asked for a sign of life.
    var nextCheck: RunningInstant?
    var probedAt: RunningInstant?
    private var memory: Reservation?

    func reserveMemory(for client: Client) {
      client.reserve((memberships + watches).reduce(0) { $0 + $1.row.holding.memory }, in: &memory)
    }
  }

  private static let timerInterval = TimeSpan.milliseconds(100)

  /// A protocol with rosters returns one of `RosterService.announcers` for the topics whose members its clients see.
  public var announcerOfMembers: (Topic) -> UInt8? = { _ in nil }
  private unowned let edge: EdgeContext
  let registry: PresenceRegistry
  /// Most clients are not in it.
  private var clients: [SlotKey: ConnectionPresence] = [:]
  /// The connections that have entered a topic, by `ConnectionPresence.nextCheck`.
  private var checks = Queue<(time: RunningInstant, client: SlotKey)>()
  /// Watchers that have missed notices, because they did not keep up.
  private var slowClients = Queue<SlotKey>()
  /// The setting `presence-events`, as it was when the members were last compared with it.
  private var eventFilters: [Filter]
  private var timer: TimerKey!
  private var isTimerScheduled = false

  init(_ plugins: Registry, _ reporter: HoldingReporter) {
    edge = plugins.edge
    registry = PresenceRegistry(reporter)
    eventFilters = plugins.edge.clusterSettings.presenceEvents
    timer = plugins.addTimer { [unowned self] in timerFired() }
    plugins.topicHolders.append(self)
    plugins.settingsChanged.append { [unowned self] in settingsChanged() }
  }

  // MARK: Announcements

  /// A row has only one announcer. The protocol's comes first, because its clients would otherwise miss the member.
  private func announcer(of topic: Topic) -> UInt8? {
    if let announcer = announcerOfMembers(topic) { return announcer }
    return PresenceEvents.areStored(for: topic, under: edge.clusterSettings) ? PresenceEvents.announcer : nil
  }

  /// Members that are present when their topic is added to `presence-events` are announced as joined, and as left when
  /// it is removed. So a backend's list of members is complete, and keeps nobody forever.
  private func settingsChanged() {
    guard eventFilters != edge.clusterSettings.presenceEvents else { return }
    eventFilters = edge.clusterSettings.presenceEvents
    var unvisited = registry.rows.count
    edge.jobs.loop { [self] in
      // Backwards, because removing a row moves the last one into its place.
      unvisited = min(unvisited, registry.rows.count) - 1
      guard unvisited >= 0 else { return false }
      let row = registry.rows[at: unvisited]
      if row.holding.kind == .member { registry.report(row, announcedBy: announcer(of: row.holding.topic)) }
      return true
    }
  }

  // MARK: Access

  private func mayEnter(_ topic: Topic, as name: Bytes, _ client: Client) -> Bool {
    name == client.access.publicName || client.allows(.enterAsAnyone, topic.bytes)
  }

  public func forbiddenTopics(of client: Client) -> [Topic] {
    guard let presence = clients[client.key] else { return [] }
    let entered = presence.memberships.filter {
      !client.allows(.subscribe, $0.topic.bytes) || !mayEnter($0.topic, as: $0.row.holding.key, client)
    }
    return entered.map(\.topic) + presence.watches.map(\.topic).filter { !client.allows(.subscribe, $0.bytes) }
  }

  public func remove(_ topics: [Topic], of client: Client) {
    for topic in topics { _ = (leave(topic, client), unwatch(topic, client)) }
  }

  // MARK: Entering and leaving

  /// Throws unless the client may do all of this.
  public func check(_ options: PresenceOptions, _ client: Client) throws(Problem) {
    for topic in options.topicsToEnter {
      let isSystem = topic.bytes.withUnsafeBytes { Topic.isSystem($0) }
      if isSystem {
        throw Problem(
          .forbidden, "You cannot enter '\(topic)': topics that begin with '$' are reserved for the system.")
      }
    }
    if !options.topicsToEnter.isEmpty { try client.requireUser("Only signed-in users can enter topics.") }
    for topic in options.topicsToEnter + options.topicsToWatch where !client.allows(.subscribe, topic.bytes) {
      throw client.accessProblem("You may not subscribe to '\(topic)' or see its members.", topic: topic.bytes)
    }
    for topic in options.topicsToEnter {
      guard let name = options.name(of: client) else {
        throw Problem(
          .badRequest,
          "A member name is required, because you have no usable user name. Add member=NAME to enter=TOPIC, or on a WebSocket, add an 'id' to 'member'."
        )
      }
      guard mayEnter(topic, as: name, client) else {
        throw client.accessProblem(
          "You may enter '\(topic)' only under your user name. Leave out the member's name, or ask for the permission 'enter-as-anyone'.",
          topic: topic.bytes)
      }
      guard let announcer = announcer(of: topic) else { continue }
      if announcer == PresenceEvents.announcer, topic.bytes.count > PresenceEvents.longestTopic {
        throw Problem(
          .badRequest, "A topic with presence events can have at most \(PresenceEvents.longestTopic) bytes.")
      }
      try client.checkWriteLimit()
      if announcer == PresenceEvents.announcer {
        client.noteIndirectWrite("has entered \(topic)", danger: "use up the space for presence events")
      }
    }
    guard let presence = clients[client.key] else { return }
    let most = PresenceLimits.connectionTopics
    if Set(presence.memberships.map(\.topic) + options.topicsToEnter).count > most {
      throw Problem(.tooManyRequests, "A connection can enter at most \(most) topics.")
    }
    guard Set(presence.watches.map(\.topic) + options.topicsToWatch).count > most else { return }
    throw Problem(.tooManyRequests, "A connection can watch the presence of at most \(most) topics.")
  }

  /// Applies options that have been checked, except for topics whose permission the client has lost since then.
  /// Without `answer`, the client gets a notice if it cannot enter or watch.
  public func apply(_ options: PresenceOptions, _ client: Client, answer: Answer? = nil) {
    guard !options.isEmpty else { return }
    let presence = clients[client.key] ?? ConnectionPresence()
    clients[client.key] = presence
    var seats: [Seat] = []
    if let name = options.name(of: client) {
      for topic in options.topicsToEnter
      where client.allows(.subscribe, topic.bytes) && mayEnter(topic, as: name, client) {
        seats.append(enter(topic, name, data: options.memberData ?? Bytes(), presence, client))
      }
    }
    for topic in options.topicsToWatch
    where client.allows(.subscribe, topic.bytes) && !presence.watches.contains(where: { $0.topic == topic }) {
      let seat = registry.join(Holding(kind: .watch, topic: topic, owner: client.account.connectionOwner), client.key)
      presence.watches.append(seat)
      seats.append(seat)
    }
    for seat in seats {
      seat.answer = answer
      seat.isConfirmed = false
      visit(seat)
    }
    presence.reserveMemory(for: client)
  }

  /// If the connection has entered the topic under another ID before, that member leaves.
  private func enter(_ topic: Topic, _ id: Bytes, data: Bytes, _ presence: ConnectionPresence, _ client: Client) -> Seat
  {
    var member = Holding(
      kind: .member, topic: topic, key: id, value: data, since: edge.wallTime, owner: client.account.connectionOwner)
    member.announce(by: announcer(of: topic))
    if member.announces != .nothing {
      // Data that grows before the member is announced reaches the log too.
      let isPaid = registry.rows[member].map { $0.rejection == nil && $0.holding.value.count >= data.count } ?? false
      if !isPaid { client.chargeForAnnouncements(of: member) }
    }
    if let index = presence.memberships.firstIndex(where: { $0.topic == topic }) {
      let seat = presence.memberships[index]
      if seat.row.holding.key == id, seat.row.rejection == nil {
        registry.report(seat.row, data: data)
        return seat
      }
      registry.leave(presence.memberships.remove(at: index), until: nil)
    }
    let seat = registry.join(member, client.key)
    presence.memberships.append(seat)
    if presence.nextCheck == nil { scheduleCheck(of: presence, client) }
    return seat
  }

  /// Returns false if the connection was not present on the topic.
  public func leave(_ topic: Topic, _ client: Client) -> Bool { removeSeat(on: topic, from: \.memberships, client) }

  /// Returns false if the connection did not watch the topic.
  public func unwatch(_ topic: Topic, _ client: Client) -> Bool { removeSeat(on: topic, from: \.watches, client) }

  private func removeSeat(
    on topic: Topic, from seats: ReferenceWritableKeyPath<ConnectionPresence, [Seat]>, _ client: Client
  ) -> Bool {
    guard let presence = clients[client.key],
      let index = presence[keyPath: seats].firstIndex(where: { $0.topic == topic })
    else { return false }
    vacate(presence[keyPath: seats].remove(at: index), keepingMemberUntil: nil)
    presence.reserveMemory(for: client)
    return true
  }

  private func vacate(_ seat: Seat, keepingMemberUntil until: RunningInstant?) {
    // A client that watches a topic again and again would otherwise make the leader send all its members each time.
    registry.leave(seat, until: seat.row.mirror == nil ? until : edge.runningTime + Self.timerInterval)
    scheduleTimer()
  }

  /// The connection has closed, or a poll has received its response. Its members stay for a while, because the client
  /// usually returns: after a reload, with its next request, or through another node.
  public func clientEnded(_ client: Client) {
    guard let presence = clients[client.key] else { return }
    let forbidden = Set(forbiddenTopics(of: client))
    clients[client.key] = nil
    var until = edge.runningTime + PresenceLimits.grace
    // If this is the only edge, its clients cannot return before it has finished draining and has restarted. They get
    // as long as a silent client.
    if edge.isDraining { until = until + edge.settings.heartbeat + edge.settings.heartbeat }
    for seat in exchange(&presence.memberships, with: []) + exchange(&presence.watches, with: []) {
      vacate(seat, keepingMemberUntil: forbidden.contains(seat.topic) ? nil : until)
    }
  }

  // MARK: Clients that have gone silently

  private func scheduleCheck(of presence: ConnectionPresence, _ client: Client) {
    let time = edge.runningTime + edge.settings.heartbeat
    presence.nextCheck = time
    checks.append((time, client.key))
    scheduleTimer()
  }

  /// For a client that cannot send on its connection, and has shown in another request that it is there.
  public func noteSignOfLife(of client: Client) { clients[client.key]?.probedAt = nil }

  /// TCP needs minutes to notice that a client has gone, and behind a proxy it never does. So each check asks for a
  /// sign of life, and the next one ends the connection if there was none. A client that cannot send answers with a
  /// separate request, or connects again. Returns false if no check is due.
  private func runNextCheck() -> Bool {
    guard let (time, key) = checks.first, time <= edge.runningTime else { return false }
    checks.removeFirst()
    guard let presence = clients[key], presence.nextCheck == time, let client = edge.client(key) else { return true }
    presence.nextCheck = nil
    let probedAt = presence.probedAt.take()
    guard !presence.memberships.isEmpty else { return true }
    if let probedAt, client.session.status(of: client).lastInput < probedAt {
      client.session.handle(.silent, client)
    } else {
      presence.probedAt = edge.runningTime
      scheduleCheck(of: presence, client)
      client.session.handle(.probe, client)
    }
    return true
  }

  // MARK: News from the leaders

  func receive(_ change: PresenceChange) {
    guard let row = registry.rows[Holding(kind: .watch, topic: change.topic)], row.mirror?.apply(change) != nil
    else { return }
    scheduleVisits(of: row)
  }

  func reported(_ holding: Holding, rejectedFor reason: Rejection.Reason?) {
    guard let row = registry.rows[holding] else { return }
    if let reason { registry.reject(row, for: reason) }
    if reason != nil || row.mirror == nil { scheduleVisits(of: row) }
  }

  /// One push can concern thousands of clients, and one tick of a leader can bring a push for each of its topics.
  private func scheduleVisits(of row: SharedRow) {
    registry.scheduleVisits(of: row)
    edge.jobs.start(for: registry) { [self] in registry.visitNext(visit) }
  }

  /// Tells a client what it does not know yet about one of its seats.
  private func visit(_ seat: Seat) {
    guard let client = edge.client(seat.client), let presence = clients[seat.client] else { return }
    if let reason = seat.row.rejection {
      refuse(seat, for: reason, client)
    } else if let mirror = seat.row.mirror {
      while seat.version < mirror.version, keepsUp(client, presence) {
        let (notice, version) = mirror.notice(after: seat.version)
        seat.version = version
        client.session.handle(.notice(notice), client)
      }
    } else if !seat.isConfirmed, registry.reporter.isConfirmed(seat.row.holding) {
      seat.isConfirmed = true
      seat.answer?(.success(()))
    }
  }

  /// A client that does not keep up is visited again later. It then gets the full list, instead of every change that it
  /// has missed.
  private func keepsUp(_ client: Client, _ presence: ConnectionPresence) -> Bool {
    guard client.output.pendingBytes > edge.settings.reading.window else { return true }
    if !exchange(&presence.isSlow, with: true) { slowClients.append(client.key) }
    scheduleTimer()
    return false
  }

  private func refuse(_ seat: Seat, for reason: Rejection.Reason, _ client: Client) {
    let isWatch = seat.row.mirror != nil
    _ = isWatch ? unwatch(seat.topic, client) : leave(seat.topic, client)
    let detail =
      switch reason {
      case .topicFull:
        "Cannot enter '\(seat.topic)': it has \(PresenceLimits.topicMembers) members, or your quota of them is used up."
      case .shardFull where isWatch:
        "Cannot watch '\(seat.topic)': your presence quota in its shard is used up. Stop watching other topics first."
      case .shardFull:
        "Cannot enter '\(seat.topic)': your presence quota in its shard is used up. Leave other topics, or send less data."
      }
    if let answer = seat.answer { return answer(.failure(Problem(.tooManyRequests, detail))) }
    let notice = Notice("presence") { json in
      json.member("topic", text: seat.topic.bytes)
      json.member("code", "presence-full")
      json.member("detail", detail)
    }
    client.session.handle(.notice(notice), client)
  }

  // MARK: Time

  private func scheduleTimer() {
    guard !isTimerScheduled, registry.isActive || !checks.isEmpty || !slowClients.isEmpty else { return }
    isTimerScheduled = true
    edge.schedule(timer, after: Self.timerInterval)
  }

  private func timerFired() {
    isTimerScheduled = false
    var slowCount = slowClients.count
    edge.jobs.start(for: self) { [self] in
      if slowCount > 0 {
        slowCount -= 1
        catchUp(slowClients.removeFirst())
        return true
      }
      if runNextCheck() || registry.endLingering(at: edge.runningTime) { return true }
      scheduleTimer()
      return false
    }
  }

  private func catchUp(_ key: SlotKey) {
    guard let client = edge.client(key), let presence = clients[key] else { return }
    presence.isSlow = false
    for seat in presence.watches where keepsUp(client, presence) { visit(seat) }
  }
}

extension JSONBuilder {
  /// The results of queries also contain `connections`.
  public mutating func member(_ name: StaticString, _ members: [PresenceMember], withConnections: Bool = false) {
    array(name) { json in
      for member in members {
        json.object { json in
          json.member("id", text: member.id)
          json.member("data", json: member.data)
          json.member("since", member.since)
          if withConnections { json.member("connections", Int(member.connections)) }
        }
      }
    }
  }
}
