internal import Clocks
internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Presence
internal import Security
internal import Reading

/// Presence of clients on topics, and notifications about it.
final class PresenceService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  let registry: PresenceRegistry
  private var isTimerScheduled = false

  /// `source` must be unique: no other reactor of any edge has it or has had it.
  init(_ edge: EdgeReactor, source: UInt64) {
    self.edge = edge
    registry = PresenceRegistry(shards: edge.settings.shardCount, source: source)
  }

  /// Sends the changes of this turn to the shards.
  func flush() {
    guard registry.hasRequests else { return }
    for (shard, request) in registry.requests(at: now, from: id) { ask(shard, request) }
  }

  // MARK: Entering and leaving

  /// Returns why the client may not do this, or nil if it may.
  func refusal(of options: PresenceOptions, _ connection: Connection) -> Problem? {
    for topic in options.topicsToEnter {
      let isSystem = topic.bytes.withUnsafeBytes { Topic.isSystem($0) }
      if isSystem { return Problem(.forbidden, "You cannot enter '\(topic)': topics that begin with '$' are reserved for the system.") }
    }
    if !options.topicsToEnter.isEmpty, let problem = connection.sharingProblem { return problem }
    for topic in options.topicsToEnter + options.topicsToWatch where !connection.allows(.subscribe, topic.bytes) {
      return connection.accessProblem("You may not subscribe to '\(topic)' or see its members.")
    }
    for topic in options.topicsToEnter {
      guard let name = options.name(of: connection) else {
        return Problem(.badRequest, "You have no user name that can be a member's. So enter=TOPIC requires member=NAME, and 'member' an 'id'.")
      }
      guard connection.mayEnter(topic, as: name) else {
        return connection.accessProblem(
          "You may enter '\(topic)' only under your user name. Leave out the member's name, or ask for the grant 'enter-as-anyone'.")
      }
    }
    for topic in options.topicsToWatch where !registry.canWatch(topic, for: connection.owner) {
      return Problem(.unavailable, "This node cannot watch the presence of more topics. Try again later, or connect to another node.")
    }
    return nil
  }

  /// Applies the presence options of a stream or long-poll, which have already been checked.
  func apply(_ options: PresenceOptions, _ connection: Connection) {
    if let name = options.name(of: connection) {
      for topic in options.topicsToEnter { enter(topic, name, data: options.memberData ?? Bytes(), connection) }
    }
    for topic in options.topicsToWatch { watch(topic, connection) }
  }

  /// Enters the connection under a member ID. If it has entered the topic under another ID before, that member leaves.
  func enter(_ topic: Topic, _ id: Bytes, data: Bytes, _ connection: Connection, subscription: Bytes = Bytes(), reference: Bytes = Bytes()) {
    let connectionPresence = connection.presence ?? ConnectionPresence()
    connection.presence = connectionPresence
    let key = PresenceMemberKey(topic: topic, id: id)
    var membership = ConnectionPresence.Membership(topic: topic, id: id, subscription: subscription, reference: reference)
    membership.isConfirmed = !(connection.client is any PresenceConfirming)
    if let index = connectionPresence.memberships.firstIndex(where: { $0.topic == topic }) {
      let before = connectionPresence.memberships[index].id
      connectionPresence.memberships[index] = membership
      if before == id {
        registry.update(topic) { $0.announcer.change(topic, id, data: data) }
      } else {
        registry.leave(PresenceMemberKey(topic: topic, id: before), connection.key, until: nil)
        registry.enter(key, data: data, connection.key, at: host.wallTime, owner: connection.owner)
      }
    } else {
      connectionPresence.memberships.append(membership)
      registry.enter(key, data: data, connection.key, at: host.wallTime, owner: connection.owner)
    }
    confirmMember(key)
    scheduleTimer()
  }

  /// Returns false if the connection was not present on the topic.
  func leave(_ topic: Topic, _ connection: Connection) -> Bool {
    guard let connectionPresence = connection.presence, let index = connectionPresence.memberships.firstIndex(where: { $0.topic == topic }) else {
      return false
    }
    let membership = connectionPresence.memberships.remove(at: index)
    registry.leave(PresenceMemberKey(topic: topic, id: membership.id), connection.key, until: nil)
    return true
  }

  /// The long-poll received its response. Its member stays present until the next request.
  func pause(_ connection: Connection) {
    guard let connectionPresence = connection.presence else { return }
    for membership in connectionPresence.memberships {
      registry.leave(PresenceMemberKey(topic: membership.topic, id: membership.id), connection.key, until: now + PresenceRegistry.linger)
    }
    connectionPresence.memberships.removeAll()
    end(connection)
    scheduleTimer()
  }

  /// The connection has closed: it leaves all topics.
  func end(_ connection: Connection) {
    guard let connectionPresence = connection.presence else { return }
    connection.presence = nil
    // A client that must reconnect to another node stays present until then.
    let until = edge.isDraining ? now + PresenceRegistry.linger : nil
    for membership in connectionPresence.memberships {
      registry.leave(PresenceMemberKey(topic: membership.topic, id: membership.id), connection.key, until: until)
    }
    for watch in connectionPresence.watches { registry.unwatch(watch.topic, connection.key) }
    scheduleTimer()
  }

  // MARK: Watching

  func watch(_ topic: Topic, _ connection: Connection) {
    let connectionPresence = connection.presence ?? ConnectionPresence()
    connection.presence = connectionPresence
    guard !connectionPresence.watches.contains(where: { $0.topic == topic }) else { return }
    connectionPresence.watches.append(ConnectionPresence.Watch(topic: topic))
    registry.watch(topic, connection.key, owner: connection.owner)
    sendPresenceList(topic, connection)
    scheduleTimer()
  }

  /// Returns false if the connection did not watch the topic.
  func unwatch(_ topic: Topic, _ connection: Connection) -> Bool {
    guard let connectionPresence = connection.presence, let index = connectionPresence.watches.firstIndex(where: { $0.topic == topic }) else {
      return false
    }
    connectionPresence.watches.remove(at: index)
    registry.unwatch(topic, connection.key)
    return true
  }

  // MARK: Messages of the shards

  func receive(_ reply: PresenceReply) {
    guard let settled = registry.receive(reply.shard, { $0.announcer.handleReply(reply, at: now) }) else { return }
    for (topic, id) in settled.entered { confirmMember(PresenceMemberKey(topic: topic, id: id)) }
    for rejection in settled.rejected { rejectMember(rejection) }
  }

  func receive(_ push: PresencePush) {
    let updates = registry.receive(push.shard) { shard in shard.announcer.accepts(push) ? shard.mirror.apply(push) : [] } ?? []
    for each in updates { sendPresenceUpdate(each) }
  }

  /// Notifies the clients that wait for it that they have entered, if the leader has confirmed the member.
  func confirmMember(_ key: PresenceMemberKey) {
    guard registry.shardPresence(of: key.topic)?.announcer.isConfirmed(key.topic, key.id) == true else { return }
    for slot in registry.holders[key] ?? [] {
      guard let connection = connections[slot], let connectionPresence = connection.presence,
        let index = connectionPresence.memberships.firstIndex(where: { $0.topic == key.topic && $0.id == key.id && !$0.isConfirmed })
      else { continue }
      connectionPresence.memberships[index].isConfirmed = true
      let membership = connectionPresence.memberships[index]
      (connection.client as? any PresenceConfirming)?.presenceConfirmed(membership, connection)
    }
  }

  func rejectMember(_ rejection: PresenceRejection) {
    let detail =
      switch rejection.reason {
      case .topicFull: "'\(rejection.topic)' has \(PresenceLimits.topicMembers) members, or you have used your share of them. You did not enter it."
      case .shardFull: "The shard of '\(rejection.topic)' has no room for more members of yours, or for their data. You did not enter the topic."
      }
    for slot in registry.reject(PresenceMemberKey(topic: rejection.topic, id: rejection.id)) {
      guard let connection = connections[slot], let connectionPresence = connection.presence,
        let index = connectionPresence.memberships.firstIndex(where: { $0.topic == rejection.topic && $0.id == rejection.id })
      else { continue }
      let membership = connectionPresence.memberships.remove(at: index)
      connection.rejectPresence(membership, detail)
    }
  }

  // MARK: Notifying clients

  func sendPresenceUpdate(_ update: PresenceMirror.Update) {
    guard let watchers = registry.watchers[update.topic] else { return }
    if update.isFullState {
      for slot in watchers { if let connection = connections[slot] { sendPresenceList(update.topic, connection) } }
      return
    }
    var body = ByteBuffer(capacity: 256)
    body.append(presenceOf: update.topic, count: update.count)
    body.append(",\"joined\":[")
    body.append(members: update.joined)
    body.append("],\"left\":[")
    for (index, id) in update.left.enumerated() {
      body.append(index == 0 ? "{\"id\":" : ",{\"id\":")
      body.append(jsonBytes: id)
      body.append(UInt8(ascii: "}"))
    }
    body.append(UInt8(ascii: "]"))
    let told = body.freeze()
    for slot in watchers {
      guard let connection = connections[slot], let connectionPresence = connection.presence,
        let index = connectionPresence.watches.firstIndex(where: { $0.topic == update.topic }), !connectionPresence.watches[index].needsFullList
      else { continue }
      if connection.output.pendingBytes > settings.reading.window {
        // A client that does not keep up receives the full list later.
        connectionPresence.watches[index].needsFullList = true
        registry.connectionsToUpdate.append(slot)
      } else {
        connection.notify(.presence(told))
      }
    }
  }

  /// Sends the full member list of a topic, if it is known and the connection accepts more output.
  func sendPresenceList(_ topic: Topic, _ connection: Connection) {
    guard let connectionPresence = connection.presence,
      let index = connectionPresence.watches.firstIndex(where: { $0.topic == topic && $0.needsFullList }),
      let state = registry.shardPresence(of: topic)?.mirror.state(of: topic, atMost: PresenceLimits.listed)
    else { return }
    guard connection.output.pendingBytes <= settings.reading.window else {
      registry.connectionsToUpdate.append(connection.key)
      return
    }
    connectionPresence.watches[index].needsFullList = false
    var body = ByteBuffer(capacity: 256)
    body.append(presenceOf: topic, count: state.count)
    body.append(",\"members\":[")
    body.append(members: state.members)
    body.append(state.count > state.members.count ? "],\"truncated\":true" : "]")
    connection.notify(.presence(body.freeze()))
  }

  // MARK: Time

  func scheduleTimer() {
    guard !isTimerScheduled, registry.isActive else { return }
    isTimerScheduled = true
    _ = host.schedule(TimerKey(PollToken(kind: EdgeReactor.presenceTimer).rawValue), at: now + PresenceRegistry.timerInterval)
  }

  func timerFired() {
    isTimerScheduled = false
    registry.tick(at: now)
    let pendingConnections = registry.connectionsToUpdate
    registry.connectionsToUpdate.removeAll()
    for slot in pendingConnections {
      guard let connection = connections[slot], let connectionPresence = connection.presence else { continue }
      for topic in connectionPresence.watches.filter(\.needsFullList).map(\.topic) { sendPresenceList(topic, connection) }
    }
    scheduleTimer()
  }
}

extension ByteBuffer {
  mutating func append(jsonBytes bytes: Bytes) { bytes.withUnsafeBytes { append(jsonString: $0) } }

  /// Appends the client's own IDs of its request, unchanged.
  mutating func append(names id: Bytes, _ reference: Bytes) {
    if !id.isEmpty {
      append(",\"id\":")
      append(id)
    }
    if !reference.isEmpty {
      append(",\"ref\":")
      append(reference)
    }
  }

  mutating func append(presenceOf topic: Topic, count: Int) {
    append("\"topic\":")
    append(jsonBytes: topic.bytes)
    append(",\"count\":")
    append(decimal: UInt64(count))
  }

  /// Appends members, separated by commas. Query results also contain `connections`.
  mutating func append(members: [PresenceMember], withConnections: Bool = false) {
    for (index, member) in members.enumerated() {
      append(index == 0 ? "{\"id\":" : ",{\"id\":")
      append(jsonBytes: member.id)
      if !member.data.isEmpty {
        append(",\"data\":")
        append(member.data)
      }
      append(",\"since\":\"")
      append(timestamp: member.since)
      append(UInt8(ascii: "\""))
      if withConnections {
        append(",\"connections\":")
        append(decimal: UInt64(member.connections))
      }
      append(UInt8(ascii: "}"))
    }
  }
}
