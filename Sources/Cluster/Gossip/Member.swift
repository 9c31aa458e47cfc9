public import Core

/// What this node knows about another member.
public struct Member: Hashable, Sendable {
  public let id: NodeID
  public internal(set) var status: MemberStatus
  /// Raised only by the member itself, each time it announces something new.
  public internal(set) var incarnation: UInt64
  public internal(set) var address: GossipAddress
  public internal(set) var profile: MemberProfile
  /// When this node last changed the member's status.
  var statusChangedAt: RunningInstant
}

/// A member, with data that only the gossip protocol uses.
struct MemberEntry: Sendable {
  var member: Member
  /// The encoded profile, forwarded unchanged.
  var profile: Bytes
  var suspicion: Suspicion?
}

/// All other members that this node knows. The same history gives the same order.
struct MemberTable: Sendable {
  private(set) var entries: [MemberEntry] = []
  /// Used only for lookups, because the order of a dictionary differs between processes.
  private var indexByID: [NodeID: Int] = [:]
  private(set) var liveCount = 0
  private(set) var liveBrokerCount = 0
  private(set) var suspectCount = 0

  var count: Int { entries.count }

  func index(of id: NodeID) -> Int? { indexByID[id] }

  subscript(index: Int) -> MemberEntry { entries[index] }

  subscript(id: NodeID) -> MemberEntry? { indexByID[id].map { entries[$0] } }

  mutating func add(_ entry: MemberEntry) {
    precondition(indexByID[entry.member.id] == nil, "the member is already in the table")
    indexByID[entry.member.id] = entries.count
    entries.append(entry)
    count(entry, by: 1)
  }

  /// Changes one entry. The member's identity must stay the same.
  mutating func change(_ index: Int, _ body: (inout MemberEntry) -> Void) {
    count(entries[index], by: -1)
    body(&entries[index])
    count(entries[index], by: 1)
  }

  /// Removes an entry. The last entry moves to its index.
  mutating func remove(at index: Int) {
    count(entries[index], by: -1)
    indexByID[entries[index].member.id] = nil
    entries.swapAt(index, entries.count - 1)
    entries.removeLast()
    if index < entries.count { indexByID[entries[index].member.id] = index }
  }

  private mutating func count(_ entry: MemberEntry, by amount: Int) {
    if entry.member.status.isLive { liveCount += amount }
    if entry.member.status.isLive, entry.member.profile.role.ownsShards { liveBrokerCount += amount }
    if entry.member.status == .suspect { suspectCount += amount }
  }
}
