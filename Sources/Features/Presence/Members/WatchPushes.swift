internal import Core
internal import ShardAPI

/// The updates that a leader has yet to push to edges that watch topics: first all members, and then their changes.
///
/// A new leader reports no departures until it has heard from all edges, because another edge may still have the
/// member.
final class WatchPushes {
  private struct State {
    let topic: Topic
    /// The last member ID that was sent, and whether the list is partial because the table had not settled when it
    /// began.
    var progress: (id: Bytes, isPartial: Bool)?
  }

  private final class Watcher {
    let edge: EdgeIdentity
    var states = ByteKeyTable<State>()
    /// Counts the parts that were sent, so that the topics in `states` take turns.
    var partCount = 0

    init(_ edge: EdgeIdentity) { self.edge = edge }
  }

  private final class Changes {
    let topic: Topic
    var members = ByteKeyTable<Holding>()

    init(_ topic: Topic) { self.topic = topic }
  }

  /// The edges that are waiting for a full member list.
  private var watchers: [Watcher] = []
  private var changesByTopic = ByteKeyTable<Changes>()
  private var changes = Queue<Changes>()
  /// How many entries of `changes` are due. The others accumulate until the next tick.
  private var dueCount = 0

  var isEmpty: Bool { watchers.isEmpty && changes.isEmpty }

  func setNeedsState(_ isNeeded: Bool, of topic: Topic, for edge: EdgeIdentity) {
    if isNeeded, !watchers.contains(where: { $0.edge == edge }) { watchers.append(Watcher(edge)) }
    watchers.first { $0.edge == edge }?.states[named: topic.bytes] = isNeeded ? State(topic: topic) : nil
  }

  func forget(_ edge: EdgeIdentity) { watchers.removeAll { $0.edge == edge } }

  func markChanged(_ member: Holding) {
    let ofTopic = changesByTopic[named: member.topic.bytes] ?? Changes(member.topic)
    if ofTopic.members.isEmpty {
      changesByTopic[named: member.topic.bytes] = ofTopic
      changes.append(ofTopic)
    }
    ofTopic.members[named: member.key] = member
  }

  func releaseChanges() { dueCount = changes.count }

  /// Pushes about `rows` rows, and returns whether more is due. A full member list can have megabytes, so it waits
  /// until the edge `isReady`.
  @discardableResult func push(
    from table: HoldingTable, rows: Int, isReady: (EdgeIdentity) -> Bool, _ send: (PresenceChange, EdgeIdentity) -> Void
  ) -> Bool {
    var restForStates = rows
    for watcher in watchers {
      while restForStates > 0, !watcher.states.isEmpty, isReady(watcher.edge) {
        let part = nextPartOfState(for: watcher, table)
        send(part, watcher.edge)
        restForStates -= 1 + part.joined.count
      }
    }
    watchers.removeAll { $0.states.isEmpty }
    var rest = rows
    while rest > 0, dueCount > 0 {
      let part = nextPartOfChanges(table)
      let size = part.joined.count + part.left.count
      let edges = size == 0 ? [] : table[.watch, part.topic.bytes]?.edges ?? []
      for edge in edges { send(part, edge) }
      rest -= (1 + size) * (1 + edges.count)
    }
    return restForStates <= 0 || dueCount > 0
  }

  private func nextPartOfState(for watcher: Watcher, _ table: HoldingTable) -> PresenceChange {
    watcher.partCount += 1
    var state = watcher.states[at: watcher.partCount % watcher.states.count]
    let isPartial = state.progress?.isPartial ?? !table.settled.contains(.members)
    var part = PresenceChange(topic: state.topic, begins: state.progress == nil, isPartial: isPartial)
    var rest = table.members[state.topic]?.rows(after: state.progress?.id) ?? []
    var bytes = 0
    while part.hasRoom(after: bytes), let row = rest.popFirst() {
      part.joined.append(row.member)
      bytes += row.holding.byteCount
      state.progress = (row.holding.key, isPartial)
    }
    part.completes = rest.isEmpty
    watcher.states[named: state.topic.bytes] = part.completes ? nil : state
    return part
  }

  private func nextPartOfChanges(_ table: HoldingTable) -> PresenceChange {
    let ofTopic = changes.removeFirst()
    dueCount -= 1
    var part = PresenceChange(topic: ofTopic.topic)
    var bytes = 0
    var examined = 0
    while examined < PresenceLimits.listed, part.hasRoom(after: bytes), let member = ofTopic.members.last {
      ofTopic.members[named: member.key] = nil
      let row = table[.member, member.name]
      if let row {
        part.joined.append(row.member)
      } else if table.settled.contains(.members) {
        part.left.append(member.key)
      }
      bytes += row?.holding.byteCount ?? member.key.count
      examined += 1
    }
    part.joined.sort { $0.id.precedes($1.id) }
    part.left.sort { $0.precedes($1) }
    if ofTopic.members.isEmpty {
      changesByTopic[named: ofTopic.topic.bytes] = nil
    } else {
      changes.append(ofTopic)
      dueCount += 1
    }
    return part
  }
}

extension PresenceChange {
  fileprivate func hasRoom(after bytes: Int) -> Bool {
    joined.count < PresenceLimits.listed && bytes < PresenceLimits.messageBytes
  }
}
