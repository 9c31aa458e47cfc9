internal import Access
internal import Consumers
internal import Core
internal import FeatureKit
internal import MQTT
internal import MQTTSessions
internal import ManagedAccess
internal import Presence
internal import Shard
internal import ShardAPI
internal import ConsumerGroups
internal import Streams
internal import Webhooks

/// Restores the state other than messages. Each entry moves to its new shard, with offsets of the new logs.
extension Restoration {
  func copyTables() throws(RestoreError) {
    var groups: [GroupName: [ShardID: GroupProgress]] = [:]
    for source in sources {
      for consumer in source.state.tables[ConsumerTable.self].all { copy(consumer) }
      for var webhook in source.state.tables[WebhookTable.self].all {
        webhook.progress.cursor = cursor(of: webhook.filters, after: webhook.progress.cursor)
        if holdsWebhooks { webhook.isHeld = true }
        _ = targets[Webhook.shard.index].add(webhook, to: WebhookTable.self)
      }
      let sessions = source.state.tables[SessionTable.self]
      for index in 0..<sessions.count {
        var (client, session) = sessions.session(at: index)
        session.progress = try progress(of: session, client)
        _ = targets[shard(storing: client)].add(.session(client: client, session), to: SessionTable.self)
      }
      for var will in sessions.dueWills {
        let target = shard(storing: will.client)
        will.number = targets[target].state.tables[SessionTable.self].newestWill &+ 1
        _ = targets[target].add(.will(will), to: SessionTable.self)
      }
      for group in source.state.tables[GroupTable.self].all { groups[group.group, default: [:]][source.id] = group }
      copyRosters(of: source)
    }
    copyList(of: StoredRevocation.self)
    copyList(of: Device.self)
    copyList(of: Sighting.self)
    for (name, progress) in groups { try copy(name, progress) }
    // Last, because streams use up offsets.
    for source in sources {
      let streams = source.state.tables[StreamTable.self].snapshot()
      for index in 0..<streams.count { copy(streams.item(index), from: source) }
      source.state.forEachStart { topic, start in
        let target = newShards.shard(of: topic)
        let moved = keepsPositions ? start : offset(after: start, of: source, in: target)
        targets[target.index].add(start: moved, of: topic)
      }
    }
  }

  /// How many of the written webhooks are held, and how many will post.
  public var webhookCounts: (held: Int, posting: Int) {
    let all = targets[Webhook.shard.index].state.tables[WebhookTable.self].all
    return (all.count(where: \.isHeld), all.count { !$0.isHeld })
  }

  private func shard(storing name: Bytes) -> Int { newShards.shard(storing: name).index }

  private func copyList<Element: ListedRow>(of type: Element.Type) {
    let shard = ListLimits.shard.index
    for row in sources[shard].state.tables[ListTable<Element>.self].rows.rows(after: Bytes()) {
      _ = targets[shard].add(.row(row), to: ListTable<Element>.self)
    }
  }

  /// Copies the announced members. Their connections are gone, but the application was told that they joined. The first
  /// leader announces that they have left, which it can do only for rows that it has. The last round is not copied,
  /// because the rounds of merged shards together could exceed the size limit of one.
  private func copyRosters(of source: ShardBackup) {
    let rosters = source.state.tables[RosterTable.self].snapshot()
    for index in 0..<rosters.count {
      guard case .row(let row) = rosters.item(index) else { continue }
      let target = newShards.shard(of: row.topic.bytes)
      _ = targets[target.index].add(.row(row), to: RosterTable.self)
    }
  }

  // MARK: Cursors

  /// Clamps an offset to the end of its shard. The shards were backed up one after another, so a cursor can be beyond
  /// the end of another shard, where it would skip new messages.
  private func limited(_ offset: Offset, to shard: ShardID) -> Offset {
    shard.index < sources.count ? min(offset, sources[shard.index].state.applied) : .zero
  }

  private func offset(after old: Offset, of source: ShardBackup, in target: ShardID) -> Offset {
    old < source.start ? base : map.offset(after: Position(source.id, old), in: target)
  }

  /// For a restore into different shards: the latest positions after which the filters find every message that followed
  /// the `old` offsets.
  private func positions(of filters: [Filter], after old: (ShardID) -> Offset?) -> [Position] {
    var offsets: [ShardID: Offset] = [:]
    for filter in filters {
      let shards = newShards.shards(of: filter)
      for shard in shards where offsets[shard] == nil { offsets[shard] = ends[shard.index] }
      for source in oldShards.shards(of: filter).map({ sources[$0.index] }) {
        guard let cursor = old(source.id), source.hasMessages(matching: filter, after: cursor) else { continue }
        for shard in shards where destinations[source.id.index].contains(shard) {
          offsets[shard] = min(offsets[shard] ?? ends[shard.index], offset(after: cursor, of: source, in: shard))
        }
      }
    }
    return offsets.map { Position($0.key, $0.value) }.sorted { $0.shard < $1.shard }
  }

  // MARK: Consumers, groups and streams

  private func cursor(of filters: [Filter], after old: Cursor) -> Cursor {
    guard keepsPositions else {
      return Cursor(cluster: cluster, positions: positions(of: filters) { oldShards.offset(of: $0, in: old) })
    }
    // An offset beyond the end of a new log would skip messages, or hide real gaps later.
    func withinLogs(_ positions: [Position]) -> [Position] {
      positions.filter { $0.shard.index < sources.count }.map { Position($0.shard, limited($0.offset, to: $0.shard)) }
    }
    var cursor = Cursor(cluster: cluster, positions: withinLogs(old.positions))
    cursor.known = withinLogs(old.known)
    return cursor
  }

  private func copy(_ old: Consumer) {
    var consumer = old
    consumer.cursor = cursor(of: old.filters, after: old.cursor)
    _ = targets[shard(storing: Bytes(old.name))].add(consumer, to: ConsumerTable.self)
  }

  private func copy(_ name: GroupName, _ old: [ShardID: GroupProgress]) throws(RestoreError) {
    func add(_ progress: GroupProgress, to shard: ShardID, cursor: Offset?) throws(RestoreError) {
      guard targets[shard.index].add(cursor.map(progress.moved) ?? progress, to: GroupTable.self) else {
        throw RestoreError(
          "shard \(shard) would have more than \(GroupLimits.perShard) shared subscriptions; choose more shards")
      }
    }
    if keepsPositions {
      for (shard, progress) in old { try add(progress, to: shard, cursor: nil) }
    } else if let newest = old.values.max(by: { $0.updated < $1.updated }) {
      for position in positions(of: [name.filter], after: { old[$0]?.cursor }) {
        try add(newest, to: position.shard, cursor: position.offset)
      }
    }
  }

  private func copy(_ old: StoredStream, from source: ShardBackup) {
    var item = old
    let target = newShards.shard(of: old.topic)
    if !keepsPositions {
      if let newest = old.stream.newestBeforeClose, newest > .zero {
        item.stream.newestBeforeClose = map.position(of: Position(source.id, newest))?.offset ?? starts[target.index]
      }
      // Lists of topics have pages, which need another offset for each stream.
      ends[target.index] = ends[target.index].next
      item.stream.lastChange = ends[target.index]
    }
    // Otherwise only its name remains, which can be personal data.
    guard old.stream.reservesName || old.topic.withUnsafeBytes({ targets[target.index].state.topics.head($0) != nil })
    else { return }
    _ = targets[target.index].add(item, to: StreamTable.self)
  }

  // MARK: MQTT sessions

  private func progress(of session: StoredSession, _ client: Bytes) throws(RestoreError) -> Bytes {
    let stored = session.progress
    let storedSubscriptions = session.subscriptions
    guard !stored.isEmpty || session.expiry > 0 else { return stored }
    var progress = MQTTSessionProgress()
    var filters: [Filter?] = []
    var receivesExactlyOnce = false
    do {
      if !stored.isEmpty { progress = try MQTTSessionProgress(decoding: stored.bytes) }
      if !storedSubscriptions.isEmpty {
        let subscriptions = try MQTTSessionState.subscriptions(decoding: storedSubscriptions.bytes)
        receivesExactlyOnce = subscriptions.contains { $0.subscription.qos == .exactlyOnce }
        filters = try subscriptions.map { stored in
          let bytes = stored.subscription.filter
          return Filter.validationError(bytes.bytes) == nil ? try Filter(bytes) : nil
        }
      }
    } catch { throw RestoreError("the MQTT session of '\(Owner.unqualify(client).text)' cannot be read: \(error)") }

    forgetHandshakes(of: &progress, receivesExactlyOnce: receivesExactlyOnce)
    for index in progress.cursors.indices {
      let own = progress.cursors[index].subscriptions.compactMap { $0 < filters.count ? filters[$0] : nil }
      progress.cursors[index].shardCursors = shardCursors(progress.cursors[index], of: own)
    }
    progress.backlog = progress.backlog.compactMap { token($0) }
    progress.inFlight = progress.inFlight.compactMap { old in
      var message = old
      // The client has this message, and only the end of the handshake is missing.
      guard let token = old.isReceived ? old.token : token(old.token) else { return nil }
      message.token = token
      return message
    }
    for index in progress.gaps.indices { progress.gaps[index].shard %= UInt16(targets.count) }
    var bytes = ByteBuffer()
    progress.encode(into: &bytes)
    guard bytes.count <= SessionChange.maximumPartLength else {
      throw RestoreError(
        "the MQTT session of '\(Owner.unqualify(client).text)' would be too large; choose fewer shards")
    }
    return bytes.freeze()
  }

  /// The client has gone on since the backup, so neither side may take a new QoS 2 message for the repeat of an old one.
  private func forgetHandshakes(of progress: inout MQTTSessionProgress, receivesExactlyOnce: Bool) {
    // The client may have released these identifiers, and uses them again for other messages.
    progress.unreleased = []
    // The numbers are in idempotency keys, and a shard that was copied later can have higher ones than the session.
    progress.lastNumber = max(progress.lastNumber, base.value)
    if receivesExactlyOnce { progress.doubtfulIdentifiers = .max }
  }

  private func shardCursors(_ old: MQTTSessionProgress.SubscriptionCursor, of filters: [Filter])
    -> [MQTTSessionProgress.ShardCursor]
  {
    guard !keepsPositions else {
      return old.shardCursors.filter { $0.shard < sources.count }.map { cursor in
        func limit(_ offset: UInt64) -> UInt64 { limited(Offset(offset), to: ShardID(cursor.shard)).value }
        return .init(
          shard: cursor.shard, start: limit(cursor.start), offset: limit(cursor.offset),
          valuesAfter: cursor.valuesAfter.map(limit))
      }
    }
    // Current values have another order now. A session that was receiving them starts again.
    let valuesAfter: UInt64? = old.shardCursors.contains { $0.valuesAfter != nil } ? 0 : nil
    return positions(of: filters) { shard in old.cursor(of: shard, in: oldShards).map { Offset($0.offset) } }.map {
      .init(shard: $0.shard.value, start: $0.offset.value, offset: $0.offset.value, valuesAfter: valuesAfter)
    }
  }

  /// The token of a message that is on its way to the client; nil if the message is newer than the backup.
  private func token(_ old: UInt64) -> UInt64? {
    guard let (shard, offset, isCurrent) = MQTTDeliveryToken.position(of: old) else { return old }
    guard shard.index < sources.count, limited(offset, to: shard) == offset else { return nil }
    guard !keepsPositions else { return old }
    // If the message has expired, the old offset is before the new log, and the client gets a gap.
    let new = map.position(of: Position(shard, offset)) ?? Position(ShardID(shard.index % targets.count), offset)
    return MQTTDeliveryToken.make(
      new.shard, new.offset, isCurrent: isCurrent, isShared: MQTTDeliveryToken.isShared(old))
  }
}
