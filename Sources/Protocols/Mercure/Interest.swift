internal import Core
internal import EdgeKit
internal import ShardAPI

/// What a subscriber receives: the filters that find the records, and the choice among those.
struct Interest {
  let selectors: SelectorList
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
    return MessageSelection(key: key, weight: selectors.weight + (granted?.weight ?? 0), accepts: accepts)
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
      guard selectors.matches(own) else { return false }
      var isFirst: Bool?
      var isAllowed = isPublic || isGranted(own)
      MessageProperties.forEachValue(named: Update.Property.topic, in: record) { other in
        if isFirst == nil, selectors.matches(other) { isFirst = other.isSame(as: own) }
        if isFirst != false, !isAllowed { isAllowed = isGranted(other) }
      }
      return isFirst != false && isAllowed
    }
  }

  /// Whether it accepts a record of the update that this record of the index stands for. Its payload is the topic of
  /// the first one.
  func wants(indexed record: RecordView) -> Bool {
    let payload = record.payload
    let isPublic = payload.bytes.has(publicStart, at: 0)
    var isSelected = false
    var isAllowed = isPublic
    func examine(_ topic: RawSpan) {
      if selectors.matches(topic) { isSelected = true }
      if isGranted(topic) { isAllowed = true }
    }
    let start = isPublic ? publicStart.count : privateStart.count
    TopicEscape.withUnescaped(payload.bytes.extracting(droppingFirst: start), examine)
    MessageProperties.forEachValue(named: Update.Property.topic, in: record, examine)
    return isSelected && isAllowed
  }

  /// The event of a subscription is private, and has its topic only as a property.
  private func acceptsEvent(_ record: RecordView) -> Bool {
    var isWanted = false
    MessageProperties.forEachValue(named: Update.Property.topic, in: record) { topic in
      if selectors.matches(topic) { isWanted = isGranted(topic) }
    }
    return isWanted
  }

  private func isGranted(_ topic: RawSpan) -> Bool { granted?.matches(topic) ?? true }
}
