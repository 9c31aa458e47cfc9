internal import Core
internal import EdgeKit
internal import ShardAPI

/// What a subscriber receives: the filters that find the records, and the choice among those.
struct Interest {
  private static let eventStart = Array("\(SubscriptionName.root)/".utf8)

  let selectors: SelectorList
  private let selected: SelectorIndex
  private(set) var filters: [Filter] = []
  /// The topics of the private updates that it may receive; nil if the token allows all that it has selected. Then
  /// users with different tokens share a stream.
  private let granted: SelectorList?
  private let publicStart, privateStart: [UInt8]

  init(_ form: Form, granted: SelectorList, in topics: HubTopics) throws(Problem) {
    publicStart = Array(topics.start(of: .public).utf8)
    privateStart = Array(topics.start(of: .private).utf8)
    do throws(TopicError) {
      selectors = try Self.selectors(in: form)
      selected = try SelectorIndex(selectors)
      self.granted = granted.covers(selectors) ? nil : granted
      var found: Set<Filter> = []
      for levels in selectors.all.flatMap(\.patterns).map(\.filterLevels) {
        found.insert(try topics.filter(levels, in: .public))
        guard !granted.isEmpty else { continue }
        // The token can allow an update by another of its topics, so it does not narrow the filter.
        found.insert(try topics.filter(levels, in: .private))
        if let rest = SubscriptionName.levels(ofEventsMatching: levels) {
          found.insert(try topics.filter(rest, in: .subscriptions))
        }
      }
      filters = found.sorted { $0.bytes.precedes($1.bytes) }
    } catch { throw Problem(.badRequest, "Invalid subscription: \(error).") }
  }

  private static func selectors(in form: Form) throws(TopicError) -> SelectorList {
    var list = SelectorList()
    for (name, value) in form.fields {
      switch name {
      case "topic": try list.add(TopicSelector(.template, value))
      case "match", "match_exact": try list.add(TopicSelector(.exact, value))
      case "match_urlpattern": try list.add(TopicSelector(.urlPattern, value))
      case _ where name.lowercased().hasPrefix("match"):
        throw TopicError("'\(name.prefix(64))' is unknown; use 'match' or 'match_urlpattern'")
      default: break
      }
    }
    guard !list.isEmpty else { throw TopicError("add 'topic', 'match' or 'match_urlpattern' at least once") }
    return list
  }

  var selection: MessageSelection {
    let key = Bytes(joining: [selectors.key, Bytes("\n"), granted?.key ?? Bytes("all")])
    let weight = selectors.weight + selectors.surcharge + (granted?.weight ?? 0)
    return MessageSelection(key: key, weight: weight, accepts: accepts)
  }

  /// Of the records of one update, it accepts that of the first selected topic. This needs no memory of the others, so
  /// it holds across reconnects.
  func accepts(_ record: RecordView) -> Bool {
    guard record.flags.isDisjoint(with: [.noMessage, .clear]) else { return false }
    let stored = record.topic
    let topic = stored.bytes
    let isPublic = topic.has(publicStart, at: 0)
    guard isPublic || topic.has(privateStart, at: 0) else { return acceptsEvent(record) }
    let start = isPublic ? publicStart.count : privateStart.count
    return TopicEscape.withUnescaped(topic.extracting(droppingFirst: start)) { own in
      guard selected.matches(own), !imitatesEvent(record, topic: own) else { return false }
      guard !selectsTopic(before: own, of: record) else { return false }
      return isPublic || isGranted(own) || record.hasTopic(where: isGranted)
    }
  }

  /// Other protocols do not refuse the topics and the type that are reserved for the events of subscriptions.
  private func imitatesEvent(_ record: RecordView, topic: RawSpan) -> Bool {
    let type = record.type
    let reserved = Update.reservedType
    return topic.has(Self.eventStart, at: 0) || type.bytes.isSame(as: reserved.bytes)
  }

  /// It looks back in growing steps. From the front, each record of an update would match the same topics again.
  private func selectsTopic(before own: RawSpan, of record: RecordView) -> Bool {
    var rest = 0..<(record.indexOfTopic { $0.isSame(as: own) } ?? 0)
    var step = 1
    while !rest.isEmpty {
      if record.indexOfTopic(in: rest.suffix(step), where: selected.matches) != nil { return true }
      rest = rest.dropLast(step)
      step *= 4
    }
    return false
  }

  /// Whether it accepts a record of the update that this record of the index stands for. Its payload is the topic of
  /// the first one.
  func wants(indexed record: RecordView) -> Bool {
    let payload = record.payload
    let isPublic = payload.bytes.has(publicStart, at: 0)
    let start = isPublic ? publicStart.count : privateStart.count
    return TopicEscape.withUnescaped(payload.bytes.extracting(droppingFirst: start)) { first in
      guard selected.matches(first) || record.hasTopic(where: selected.matches) else { return false }
      return isPublic || isGranted(first) || record.hasTopic(where: isGranted)
    }
  }

  /// The event of a subscription is private, and has its topic only as a property.
  private func acceptsEvent(_ record: RecordView) -> Bool {
    record.hasTopic { isGranted($0) && selected.matches($0) }
  }

  private func isGranted(_ topic: RawSpan) -> Bool { granted?.matches(topic) ?? true }
}

/// The topics in the properties. Other protocols can send more than an update has; those do not count.
extension RecordView {
  fileprivate func hasTopic(where condition: (RawSpan) -> Bool) -> Bool { indexOfTopic(where: condition) != nil }

  fileprivate func indexOfTopic(in range: Range<Int> = 0..<MercureLimits.topics, where condition: (RawSpan) -> Bool)
    -> Int?
  {
    var found: Int?
    var index = 0
    MessageProperties.forEachValue(named: Update.Property.topic, in: span) { topic in
      if found == nil, range.contains(index), condition(topic) { found = index }
      index += 1
    }
    return found
  }
}
