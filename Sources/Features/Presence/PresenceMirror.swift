public import Core

/// An edge's copy of the member lists that its clients watch.
///
/// A client that starts to watch a topic receives the full list from this copy immediately. A new leader of the shard
/// sends the full list again, and clients then receive only the differences.
public struct PresenceMirror {
  private struct ListedMember {
    var member: PresenceMember
    /// The number of the last full state that contained the member.
    var stateNumber: UInt32
  }

  private struct MemberList {
    /// Sorted by ID.
    var members: [ListedMember] = []
    /// The number of full states of which at least the first part was received.
    var stateNumber: UInt32 = 0
    /// Whether a full state has been received.
    var hasFullState = false
    /// Whether all full states so far have come from a table that had not settled, so that members may be missing.
    var isPartial = true
    var isReceivingFullState = false
  }

  /// A change to report to the clients that watch a topic.
  public struct Update: Sendable {
    public var topic: Topic
    public var count: Int
    /// Whether this is the first full state of the topic, or the first that is not partial. Clients then receive the
    /// whole list instead of changes.
    public var isFullState = false
    public var joined: [PresenceMember] = []
    public var left: [Bytes] = []
  }

  /// Only for lookup. Its order is not deterministic.
  private var lists: [Topic: MemberList] = [:]

  public init() {}

  public var isEmpty: Bool { lists.isEmpty }

  public mutating func watch(_ topic: Topic) { if lists[topic] == nil { lists[topic] = MemberList() } }

  public mutating func unwatch(_ topic: Topic) { lists[topic] = nil }

  /// Returns the first members of a topic and the total number, or nil if the full state has not been received yet.
  public func state(of topic: Topic, atMost limit: Int) -> (members: [PresenceMember], count: Int, isPartial: Bool)? {
    guard let list = lists[topic], list.hasFullState else { return nil }
    return (list.members.prefix(limit).map(\.member), list.members.count, list.isPartial)
  }

  /// Applies a push of the leader and returns what to report to clients.
  public mutating func apply(_ change: PresenceChange) -> Update? {
    guard lists[change.topic] != nil else { return nil }
    var update = Update(topic: change.topic, count: 0)
    if change.begins {
      lists[change.topic]!.stateNumber &+= 1
      lists[change.topic]!.isReceivingFullState = true
    }
    // Ignore changes before the first full state, which will include them.
    guard lists[change.topic]!.hasFullState || lists[change.topic]!.isReceivingFullState else { return nil }
    for member in change.joined {
      if upsert(member, change.topic) { update.joined.append(member) }
    }
    for id in change.left {
      let index = self.index(of: id, change.topic)
      guard index < lists[change.topic]!.members.count, lists[change.topic]!.members[index].member.id == id else {
        continue
      }
      lists[change.topic]!.members.remove(at: index)
      update.left.append(id)
    }
    if change.completes, lists[change.topic]!.isReceivingFullState {
      lists[change.topic]!.isReceivingFullState = false
      if !change.isPartial {
        // Members that are missing from the new full state have left.
        let stateNumber = lists[change.topic]!.stateNumber
        for missing in lists[change.topic]!.members where missing.stateNumber != stateNumber {
          update.left.append(missing.member.id)
        }
        if !update.left.isEmpty { lists[change.topic]!.members.removeAll { $0.stateNumber != stateNumber } }
      }
      let completesPartialList = lists[change.topic]!.isPartial && !change.isPartial
      if completesPartialList { lists[change.topic]!.isPartial = false }
      if completesPartialList || !lists[change.topic]!.hasFullState {
        lists[change.topic]!.hasFullState = true
        return Update(topic: change.topic, count: lists[change.topic]!.members.count, isFullState: true)
      }
    }
    guard lists[change.topic]!.hasFullState, !update.joined.isEmpty || !update.left.isEmpty else { return nil }
    update.count = lists[change.topic]!.members.count
    return update
  }

  /// Adds or replaces a member. Returns whether the change must be reported to clients.
  private mutating func upsert(_ member: PresenceMember, _ topic: Topic) -> Bool {
    let index = self.index(of: member.id, topic)
    let stateNumber = lists[topic]!.stateNumber
    guard index < lists[topic]!.members.count, lists[topic]!.members[index].member.id == member.id else {
      lists[topic]!.members.insert(ListedMember(member: member, stateNumber: stateNumber), at: index)
      return true
    }
    let hasChanged = lists[topic]!.members[index].member.data != member.data
    lists[topic]!.members[index] = ListedMember(member: member, stateNumber: stateNumber)
    return hasChanged
  }

  private func index(of id: Bytes, _ topic: Topic) -> Int {
    lists[topic]!.members.lowerBound { $0.member.id.precedes(id) }
  }
}
