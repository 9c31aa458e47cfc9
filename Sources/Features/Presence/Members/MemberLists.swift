internal import Core
internal import ShardAPI

/// The members in a leader's table, by topic.
final class MemberLists {
  final class List {
    let topic: Topic
    fileprivate let slot: Int
    /// Sorted by name.
    fileprivate(set) var rows: [HoldingTable.Row] = []
    /// How many members each owner has. It exists from when a share can be reached, because most topics have few members.
    fileprivate var owners: [Owner: Int]?

    fileprivate init(_ topic: Topic, slot: Int) {
      self.topic = topic
      self.slot = slot
    }

    /// The members of an address also count for all anonymous clients together.
    fileprivate func count(_ change: Int, for owner: Owner) {
      guard owners != nil else { return }
      for counted in owner.isAddress ? [owner, Owner.anonymous] : [owner] {
        let sum = (owners?[counted] ?? 0) + change
        owners?[counted] = sum > 0 ? sum : nil
      }
    }

    fileprivate func index(of id: Bytes) -> Int { rows.lowerBound { $0.holding.key.precedes(id) } }

    func rows(after id: Bytes?) -> ArraySlice<HoldingTable.Row> {
      rows[(id.map { id in rows.lowerBound { !id.precedes($0.holding.key) } } ?? 0)...]
    }
  }

  var capacity = PresenceLimits.topicMembers
  private var byTopic = ByteKeyTable<List>()
  /// A list keeps its slot, so that a search in steps does not count it twice.
  fileprivate private(set) var slots: [List?] = []
  private var freeSlots: [Int] = []

  subscript(topic: Topic) -> List? { byTopic[named: topic.bytes] }

  /// Whether the topic has room for another member of this owner, by the rule of `Quota`.
  func hasRoom(for member: Holding) -> Bool {
    guard let list = self[member.topic] else { return true }
    guard list.rows.count < capacity else { return false }
    let share = Quota.share(of: capacity, total: list.rows.count + 1, for: member.owner.tier)
    let half = Quota.share(of: capacity, total: 0, for: .anonymous)
    func shareOfAddress(among anonymous: Int) -> Int {
      member.owner.isAddress ? Quota.share(of: half, total: anonymous + 1, for: .application) : capacity
    }
    guard list.rows.count >= min(share, shareOfAddress(among: list.rows.count)) else { return true }
    if list.owners == nil {
      list.owners = [:]
      for row in list.rows { list.count(1, for: row.holding.owner) }
    }
    let own = list.owners?[member.owner] ?? 0
    guard member.owner.isAddress else { return own < share }
    let anonymous = list.owners?[Owner.anonymous] ?? 0
    return anonymous < half && own < min(share, shareOfAddress(among: anonymous))
  }

  func insert(_ row: HoldingTable.Row) {
    let list = self[row.holding.topic] ?? addList(for: row.holding.topic)
    list.rows.insert(row, at: list.index(of: row.holding.key))
    list.count(1, for: row.holding.owner)
  }

  private func addList(for topic: Topic) -> List {
    let list = List(topic, slot: freeSlots.popLast() ?? slots.count)
    if list.slot == slots.count { slots.append(list) } else { slots[list.slot] = list }
    byTopic[named: topic.bytes] = list
    return list
  }

  func remove(_ row: HoldingTable.Row) {
    guard let list = self[row.holding.topic] else { preconditionFailure("every member is in a list") }
    list.rows.remove(at: list.index(of: row.holding.key))
    list.count(-1, for: row.holding.owner)
    guard list.rows.isEmpty else { return }
    byTopic[named: list.topic.bytes] = nil
    slots[list.slot] = nil
    freeSlots.append(list.slot)
  }
}

extension HoldingTable.Row {
  var member: PresenceMember {
    PresenceMember(id: holding.key, data: holding.value, since: holding.since, connections: count)
  }
}

/// Answers a query for members. With a wildcard it must look at all topics, so it works in steps.
struct MemberSearch {
  /// What a look at one topic counts for each filter, besides the length of the filter.
  private static let stepsPerMatch = 64

  private let request: PresenceListRequest
  private let lists: MemberLists
  private let wildcards: [Filter]
  private var nextSlot = 0
  /// The first matching topics, by name.
  private var found: [MemberLists.List] = []
  private var result: PresenceList

  init(_ request: PresenceListRequest, in lists: MemberLists, isPartial: Bool) {
    self.request = request
    self.lists = lists
    wildcards = request.filters.filter(\.hasWildcard)
    result = PresenceList(topics: [], count: 0, isPartial: isPartial)
  }

  mutating func advance(by steps: inout Int) -> PresenceList? {
    let cost = wildcards.reduce(0) { $0 + Self.stepsPerMatch + $1.bytes.count }
    while !wildcards.isEmpty, nextSlot < lists.slots.count {
      guard steps > 0 else { return nil }
      steps -= cost
      if let list = lists.slots[nextSlot], matchesWildcard(list.topic) { add(list, steps: &steps) }
      nextSlot += 1
    }
    for filter in request.filters where !filter.hasWildcard {
      guard let list = lists[Topic(trusting: filter.bytes)], !matchesWildcard(list.topic) else { continue }
      add(list, steps: &steps)
    }
    var room = request.wantsCountOnly ? 0 : request.limit
    for list in found where !list.rows.isEmpty {
      let rest = list.rows(after: request.after)
      let members = rest.prefix(room).map(\.member)
      room -= members.count
      steps -= (1 + members.count) * PresenceLimits.stepsPerRow
      if !request.wantsCountOnly, members.count < rest.count { result.isTruncated = true }
      result.topics.append(PresenceList.Entry(topic: list.topic, count: list.rows.count, members: members))
    }
    return result
  }

  private func matchesWildcard(_ topic: Topic) -> Bool {
    topic.bytes.withUnsafeBytes { name in wildcards.contains { $0.matches(name) } }
  }

  private mutating func add(_ list: MemberLists.List, steps: inout Int) {
    steps -= PresenceLimits.stepsPerRow
    let index = found.lowerBound { $0.topic.bytes.precedes(list.topic.bytes) }
    guard index == found.count || found[index].topic != list.topic else { return }
    result.count += list.rows.count
    found.insert(list, at: index)
    guard found.count > (request.wantsCountOnly ? request.limit : PresenceLimits.listedTopics) else { return }
    found.removeLast()
    result.isTruncated = true
  }
}
