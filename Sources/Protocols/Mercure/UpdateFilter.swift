internal import Core
internal import EdgeKit
internal import ShardAPI

/// Decides which updates a subscriber receives. `filters` find the candidate records, and `accepts` checks each one
/// against the subscriber's selectors and token.
struct UpdateFilter {
  private static let eventStart = Array("\(SubscriptionName.root)/".utf8)

  let selectors: SelectorList
  private let selected: SelectorIndex
  private(set) var filters: [Filter] = []
  /// The topics whose private updates the subscriber may receive. Nil if its token allows everything that it has
  /// selected, so that users with different tokens can share a stream.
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

  /// Whether to send this record. An update is stored once for each of its topics, and only the record of the first
  /// selected topic is accepted. The rule needs no state, so it also prevents duplicates across reconnects.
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

  /// Whether the record forges a subscription event. Other protocols do not refuse the reserved topics and type.
  private func imitatesEvent(_ record: RecordView, topic: RawSpan) -> Bool {
    let type = record.type
    let reserved = Update.reservedType
    return topic.has(Self.eventStart, at: 0) || type.bytes.isEqual(to: reserved.bytes)
  }

  /// Whether an earlier topic of the update is selected. It searches backwards in growing steps; from the front, each
  /// record of the update would match the same first topics again.
  private func selectsTopic(before own: RawSpan, of record: RecordView) -> Bool {
    var rest = 0..<(record.indexOfTopic { $0.isEqual(to: own) } ?? 0)
    var step = 1
    while !rest.isEmpty {
      if record.indexOfTopic(in: rest.suffix(step), where: selected.matches) != nil { return true }
      rest = rest.dropLast(step)
      step *= 4
    }
    return false
  }

  /// Whether the subscriber receives the update that this index record stands for. The index record's payload is the
  /// update's first topic.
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

/// The update's topics, from the record's properties. Any beyond `MercureLimits.topics`, which other protocols could
/// send, are ignored.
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
