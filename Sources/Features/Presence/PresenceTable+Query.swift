internal import Core

extension PresenceTable {
  /// Lists members. The counts are maintained continuously, so counting a topic costs the same for any number of
  /// members.
  func query(_ request: PresenceListRequest) -> PresenceList {
    var found = request.filters.compactMap { topic($0.bytes) }
    let wild = request.filters.filter(\.hasWildcard)
    if !wild.isEmpty {
      for index in 0..<topics.count where topics.withKey(at: index, { name in wild.contains { $0.matches(name) } }) {
        found.append(topics[at: index])
      }
    }
    found.sort { $0.name.bytes.precedes($1.name.bytes) }
    var list = PresenceList(topics: [], count: 0, isPartial: !isSettled)
    let most = request.wantsCountOnly ? min(request.limit, PresenceLimits.listedTopics) : PresenceLimits.listedTopics
    var room = min(request.limit, PresenceLimits.listed)
    var previous: PresenceTopic?
    for topic in found where topic !== previous && !topic.members.isEmpty {
      previous = topic
      list.count += topic.members.count
      guard list.topics.count < most else {
        list.isTruncated = true
        continue
      }
      var entry = PresenceList.Entry(topic: topic.name, count: topic.members.count)
      if !request.wantsCountOnly {
        let start = request.after.map { after in topic.members.lowerBound { !after.precedes($0.id) } } ?? 0
        let end = min(topic.members.count, start + room)
        entry.members = topic.members[start..<end].map(\.summary)
        room -= end - start
        if end < topic.members.count { list.isTruncated = true }
      }
      list.topics.append(entry)
    }
    return list
  }
}
