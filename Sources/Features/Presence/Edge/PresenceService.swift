internal import Clocks
public import Core
public import EdgeKit
public import JSON
internal import Reading
internal import Security
internal import ShardAPI

public struct PresencePlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let service = registry.add(PresenceService(registry))
    service.timer = registry.addTimer(service.timerFired)
    registry.topicHolders.append(service)
    registry.receive[.presence] = service.receive
  }
}

/// Presence of clients on topics, and notifications about it.
public final class PresenceService: TopicHolder {
  /// Is told that the client has entered a topic, or why not.
  public typealias Answer = (_ refusal: String?) -> Void

  private unowned(unsafe) let edge: EdgeContext
  let registry: PresenceRegistry
  /// Most clients are not in it.
  private var clients: [SlotKey: ConnectionPresence] = [:]
  /// The connections that have entered a topic, by `ConnectionPresence.nextCheck`.
  private var checks = Queue<(time: Instant, client: SlotKey)>()
  fileprivate var timer: TimerKey!
  private var isTimerScheduled = false

  init(_ plugins: Registry) {
    edge = plugins.edge
    registry = PresenceRegistry(plugins)
  }

  // MARK: Access

  private func mayEnter(_ topic: Topic, as name: Bytes, _ client: Client) -> Bool {
    name == client.access.publicName || client.allows(.enterAsAnyone, topic.bytes)
  }

  public func forbiddenTopics(of client: Client) -> [Topic] {
    guard let presence = clients[client.key] else { return [] }
    let entered = presence.memberships.filter {
      !client.allows(.subscribe, $0.topic.bytes) || !mayEnter($0.topic, as: $0.id, client)
    }
    return entered.map(\.topic) + presence.watches.map(\.topic).filter { !client.allows(.subscribe, $0.bytes) }
  }

  public func remove(_ topics: [Topic], of client: Client) {
    for topic in topics { _ = (leave(topic, client), unwatch(topic, client)) }
  }

  // MARK: Entering and leaving

  /// Returns why the client may not do this, or nil if it may.
  public func refusal(of options: PresenceOptions, _ client: Client) -> Problem? {
    for topic in options.topicsToEnter {
      let isSystem = topic.bytes.withUnsafeBytes { Topic.isSystem($0) }
      if isSystem {
        return Problem(
          .forbidden, "You cannot enter '\(topic)': topics that begin with '$' are reserved for the system.")
      }
    }
    if !options.topicsToEnter.isEmpty, let problem = client.problem(unlessUser: "Only users can enter topics.") {
      return problem
    }
    for topic in options.topicsToEnter + options.topicsToWatch where !client.allows(.subscribe, topic.bytes) {
      return client.accessProblem("You may not subscribe to '\(topic)' or see its members.", topic: topic.bytes)
    }
    for topic in options.topicsToEnter {
      guard let name = options.name(of: client) else {
        return Problem(
          .badRequest,
          "You have no user name that can be a member's. So enter=TOPIC requires member=NAME, and 'member' an 'id'.")
      }
      guard mayEnter(topic, as: name, client) else {
        return client.accessProblem(
          "You may enter '\(topic)' only under your user name. Leave out the member's name, or ask for the grant 'enter-as-anyone'.",
          topic: topic.bytes)
      }
    }
    for topic in options.topicsToWatch where !registry.canWatch(topic, for: client.owner) {
      return Problem(
        .unavailable, "This node cannot watch the presence of more topics. Try again later, or connect to another node."
      )
    }
    guard let presence = clients[client.key] else { return nil }
    let most = PresenceLimits.connectionTopics
    if Set(presence.memberships.map(\.topic) + options.topicsToEnter).count > most {
      return Problem(.tooManyRequests, "A connection can enter at most \(most) topics.")
    }
    guard Set(presence.watches.map(\.topic) + options.topicsToWatch).count > most else { return nil }
    return Problem(.tooManyRequests, "A connection can watch the presence of at most \(most) topics.")
  }

  /// Applies options that have been checked, except for topics whose grant the client has lost since then.
  /// Without `answer`, the client gets a notice if it cannot enter.
  public func apply(_ options: PresenceOptions, _ client: Client, answer: Answer? = nil) {
    if let name = options.name(of: client) {
      for topic in options.topicsToEnter
      where client.allows(.subscribe, topic.bytes) && mayEnter(topic, as: name, client) {
        enter(topic, name, data: options.memberData ?? Bytes(), client, answer)
      }
    }
    for topic in options.topicsToWatch where client.allows(.subscribe, topic.bytes) { watch(topic, client) }
  }

  /// Enters the connection under a member ID. If it has entered the topic under another ID before, that member leaves.
  private func enter(_ topic: Topic, _ id: Bytes, data: Bytes, _ client: Client, _ answer: Answer?) {
    let presence = clients[client.key] ?? ConnectionPresence()
    clients[client.key] = presence
    let key = PresenceMemberKey(topic: topic, id: id)
    let membership = ConnectionPresence.Membership(topic: topic, id: id, isConfirmed: answer == nil, answer: answer)
    if let index = presence.memberships.firstIndex(where: { $0.topic == topic }) {
      let before = presence.memberships[index].id
      presence.memberships[index] = membership
      if before == id {
        registry.change(key, data: data)
      } else {
        registry.leave(PresenceMemberKey(topic: topic, id: before), client.key, until: nil)
        registry.enter(key, data: data, client.key, at: edge.wallTime, owner: client.owner)
      }
    } else {
      presence.memberships.append(membership)
      registry.enter(key, data: data, client.key, at: edge.wallTime, owner: client.owner)
    }
    if presence.nextCheck == nil { scheduleCheck(of: presence, client) }
    confirmMember(key)
    scheduleTimer()
  }

  /// Returns false if the connection was not present on the topic.
  public func leave(_ topic: Topic, _ client: Client) -> Bool {
    guard let presence = clients[client.key], let index = presence.memberships.firstIndex(where: { $0.topic == topic })
    else {
      return false
    }
    let membership = presence.memberships.remove(at: index)
    registry.leave(PresenceMemberKey(topic: topic, id: membership.id), client.key, until: nil)
    return true
  }

  /// The connection has closed, or a poll has received its response. Its members stay for a while, because the client
  /// usually returns: after a reload, with its next request, or through another node.
  public func clientEnded(_ client: Client) {
    guard let presence = clients[client.key] else { return }
    let forbidden = Set(forbiddenTopics(of: client))
    clients[client.key] = nil
    var until = edge.now + PresenceLimits.grace
    // If this is the only edge, its clients cannot return before it has finished draining and has restarted. They get
    // as long as a silent client.
    if edge.isDraining { until = until + edge.settings.heartbeat + edge.settings.heartbeat }
    for membership in presence.memberships {
      let key = PresenceMemberKey(topic: membership.topic, id: membership.id)
      registry.leave(key, client.key, until: forbidden.contains(membership.topic) ? nil : until)
    }
    for watch in presence.watches { registry.unwatch(watch.topic, client.key) }
    scheduleTimer()
  }

  // MARK: Clients that have gone silently

  private func scheduleCheck(of presence: ConnectionPresence, _ client: Client) {
    let time = edge.now + edge.settings.heartbeat
    presence.nextCheck = time
    checks.append((time, client.key))
  }

  /// TCP needs minutes to notice that a client has gone, and behind a proxy it never does. So each check asks for a
  /// sign of life, and the next one ends the connection if there was none. A client that cannot send shows that it is
  /// there by connecting again.
  private func runDueChecks() {
    while let (time, key) = checks.first, time <= edge.now {
      checks.removeFirst()
      guard let presence = clients[key], presence.nextCheck == time, let client = edge.client(key) else { continue }
      presence.nextCheck = nil
      let probedAt = presence.probedAt.take()
      guard !presence.memberships.isEmpty else { continue }
      if let probedAt, client.session.status(of: client).lastInput < probedAt {
        client.session.handle(.silent, client)
      } else {
        presence.probedAt = edge.now
        scheduleCheck(of: presence, client)
        client.session.handle(.probe, client)
      }
    }
  }

  // MARK: Watching

  private func watch(_ topic: Topic, _ client: Client) {
    let presence = clients[client.key] ?? ConnectionPresence()
    clients[client.key] = presence
    guard !presence.watches.contains(where: { $0.topic == topic }) else { return }
    presence.watches.append(ConnectionPresence.Watch(topic: topic))
    registry.watch(topic, client.key, owner: client.owner)
    sendPresenceList(topic, client)
    scheduleTimer()
  }

  /// Returns false if the connection did not watch the topic.
  public func unwatch(_ topic: Topic, _ client: Client) -> Bool {
    guard let presence = clients[client.key], let index = presence.watches.firstIndex(where: { $0.topic == topic })
    else {
      return false
    }
    presence.watches.remove(at: index)
    registry.unwatch(topic, client.key)
    return true
  }

  // MARK: Messages of the shards

  fileprivate func receive(_ message: ShardReply) -> Bool {
    if let reply = PresenceReply(message) {
      receive(reply)
    } else if let change = message.pushed(as: PresenceChange.self)?.value {
      if let update = registry.mirror.apply(change) { sendPresenceUpdate(update) }
      scheduleTimer()
    } else {
      return false
    }
    return true
  }

  private func receive(_ reply: PresenceReply) {
    guard let rows = registry.reporters.receive(reply), case .success(.reported(let refused)) = reply.result else {
      return
    }
    for rejection in refused { rejectMember(rejection) }
    for case .member(let entry) in rows { confirmMember(PresenceMemberKey(topic: entry.topic, id: entry.id)) }
  }

  /// Notifies the clients that wait for it that they have entered, if the leader has confirmed the member.
  private func confirmMember(_ key: PresenceMemberKey) {
    guard registry.isConfirmed(key) else { return }
    for slot in registry.holders[key] ?? [] {
      guard let presence = clients[slot],
        let index = presence.memberships.firstIndex(where: {
          $0.topic == key.topic && $0.id == key.id && !$0.isConfirmed
        })
      else { continue }
      presence.memberships[index].isConfirmed = true
      presence.memberships[index].answer?(nil)
    }
  }

  private func rejectMember(_ rejection: PresenceRejection) {
    let detail =
      switch rejection.reason {
      case .topicFull:
        "'\(rejection.topic)' has \(PresenceLimits.topicMembers) members, or you have used your share of them. You did not enter it."
      case .shardFull:
        "The shard of '\(rejection.topic)' has no room for more members of yours, or for their data. You did not enter the topic."
      }
    for slot in registry.reject(PresenceMemberKey(topic: rejection.topic, id: rejection.id)) {
      guard let client = edge.client(slot), let presence = clients[client.key],
        let index = presence.memberships.firstIndex(where: { $0.topic == rejection.topic && $0.id == rejection.id })
      else { continue }
      let membership = presence.memberships.remove(at: index)
      guard let answer = membership.answer else {
        let notice = Notice("presence") { json in
          json.member("topic", text: membership.topic.bytes)
          json.member("code", "presence-full")
          json.member("detail", detail)
        }
        client.session.handle(.notice(notice), client)
        continue
      }
      answer(detail)
    }
  }

  // MARK: Notifying clients

  private func sendPresenceUpdate(_ update: PresenceMirror.Update) {
    guard let watchers = registry.watchers[update.topic] else { return }
    if update.isFullState {
      for slot in watchers {
        guard let client = edge.client(slot), let presence = clients[slot],
          let index = presence.watches.firstIndex(where: { $0.topic == update.topic })
        else { continue }
        presence.watches[index].needsFullList = true
        scheduleLists(of: presence, client)
      }
      return
    }
    let told = Notice("presence") { json in
      json.member("topic", text: update.topic.bytes)
      json.member("count", update.count)
      json.member("joined", update.joined)
      json.array("left") { json in for id in update.left { json.object { $0.member("id", text: id) } } }
    }
    for slot in watchers {
      guard let client = edge.client(slot), let presence = clients[client.key],
        let index = presence.watches.firstIndex(where: { $0.topic == update.topic }),
        !presence.watches[index].needsFullList
      else { continue }
      if client.output.pendingBytes > edge.settings.reading.window {
        // A client that does not keep up receives the full list later.
        presence.watches[index].needsFullList = true
        registry.connectionsToUpdate.append(slot)
      } else {
        client.session.handle(.notice(told), client)
      }
    }
  }

  /// One push can make a list due for each client of a crowd, so each is rendered in the turn of its client.
  private func scheduleLists(of presence: ConnectionPresence, _ client: Client) {
    guard !exchange(&presence.hasScheduledLists, with: true) else { return }
    client.runInTurn { [self, key = client.key] in
      presence.hasScheduledLists = false
      guard let client = edge.client(key) else { return }
      for topic in presence.watches.filter(\.needsFullList).map(\.topic) { sendPresenceList(topic, client) }
      scheduleTimer()
    }
  }

  /// Sends the full member list of a topic, if it is known and the connection accepts more output.
  private func sendPresenceList(_ topic: Topic, _ client: Client) {
    guard let presence = clients[client.key],
      let index = presence.watches.firstIndex(where: { $0.topic == topic && $0.needsFullList }),
      let state = registry.mirror.state(of: topic, atMost: PresenceLimits.listed)
    else { return }
    guard client.output.pendingBytes <= edge.settings.reading.window else {
      registry.connectionsToUpdate.append(client.key)
      return
    }
    presence.watches[index].needsFullList = false
    let notice = Notice("presence") { json in
      json.member("topic", text: topic.bytes)
      json.member("count", state.count)
      json.member("members", state.members)
      if state.count > state.members.count { json.member("truncated", true) }
      if state.isPartial { json.member("partial", true) }
    }
    client.session.handle(.notice(notice), client)
  }

  // MARK: Time

  private func scheduleTimer() {
    guard !isTimerScheduled, registry.isActive || !checks.isEmpty else { return }
    isTimerScheduled = true
    edge.schedule(timer, after: PresenceRegistry.timerInterval)
  }

  fileprivate func timerFired() {
    isTimerScheduled = false
    if !edge.wasPaused(within: PresenceLimits.grace) {
      runDueChecks()
      registry.endLingering(at: edge.now)
    }
    let pendingConnections = registry.connectionsToUpdate
    registry.connectionsToUpdate.removeAll()
    for slot in pendingConnections {
      guard let client = edge.client(slot), let presence = clients[client.key] else { continue }
      scheduleLists(of: presence, client)
    }
    scheduleTimer()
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
