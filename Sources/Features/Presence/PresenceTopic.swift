internal import Core
internal import ShardAPI

/// The members of one topic, merged from the reports of all edges.
final class PresenceTopic {
  struct Member {
    var summary: PresenceMember
    /// The first to enter under this ID.
    let owner: Owner

    var id: Bytes { summary.id }
    var byteCount: Int { id.count + summary.data.count }
  }

  let name: Topic
  /// Sorted by ID.
  var members: [Member] = []
  /// IDs of the members that joined, left or changed since the watchers were last notified.
  var changedMembers: [Bytes] = []

  init(name: Topic) { self.name = name }

  var isIdle: Bool { members.isEmpty && changedMembers.isEmpty }

  func insertionIndex(of id: Bytes) -> Int { members.lowerBound { $0.id.precedes(id) } }

  /// Whether the owner may add a member, by the rule of `Quota`. A topic has no quota of its own, because most have few
  /// members.
  func hasRoom(for owner: Owner, capacity: Int) -> Bool {
    guard members.count < capacity else { return false }
    let share = Quota.share(of: capacity, total: members.count + 1)
    return owner.isImplicit || members.count < share || members.count(where: { $0.owner == owner }) < share
  }

  func index(of id: Bytes) -> Int? {
    let memberIndex = insertionIndex(of: id)
    return memberIndex < members.count && members[memberIndex].id == id ? memberIndex : nil
  }

  /// Returns all members, in parts of a bounded size.
  func fullState(isPartial: Bool) -> [PresenceChange] {
    var parts = [PresenceChange(topic: name, begins: true, isPartial: isPartial)]
    var bytes = 0
    for member in members {
      if parts[parts.count - 1].joined.count == PresenceLimits.messageEntries || bytes > PresenceLimits.messageBytes {
        parts.append(PresenceChange(topic: name, isPartial: isPartial))
        bytes = 0
      }
      parts[parts.count - 1].joined.append(member.summary)
      bytes += member.byteCount
    }
    parts[parts.count - 1].completes = true
    return parts
  }

  /// Returns the changes since the last call, in parts of a bounded size. While the table is incomplete, it omits
  /// members that left.
  func drainChanges(isPartial: Bool) -> [PresenceChange] {
    let ids = changedMembers.sorted { $0.precedes($1) }
    changedMembers.removeAll()
    var parts: [PresenceChange] = []
    var change = PresenceChange(topic: name)
    var bytes = 0
    var previous: Bytes?
    for id in ids where id != previous {
      previous = id
      if let memberIndex = index(of: id) {
        change.joined.append(members[memberIndex].summary)
        bytes += members[memberIndex].byteCount
      } else if !isPartial {
        change.left.append(id)
        bytes += id.count
      }
      if change.joined.count + change.left.count == PresenceLimits.messageEntries || bytes > PresenceLimits.messageBytes
      {
        parts.append(change)
        change = PresenceChange(topic: name)
        bytes = 0
      }
    }
    if !change.joined.isEmpty || !change.left.isEmpty { parts.append(change) }
    return parts
  }
}
