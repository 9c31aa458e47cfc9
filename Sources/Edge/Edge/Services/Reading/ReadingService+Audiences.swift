internal import Core
internal import EdgeKit
internal import Reading

/// Creates and removes audiences. Their filters take memory here and in the shards, so they count against a budget.
extension ReadingService {
  /// Adds the reader to the audience of its filters. Returns false if that needs a new one, and the budget of the
  /// client's user is used up.
  func findAudience(_ format: EventFormat, for reader: Reader, _ connection: Connection) -> Bool {
    guard let audience = connection.ownAudience ?? sharedAudience(format, for: reader, connection) else { return false }
    if let own = audience.own {
      if edge.memory.isOverdrawn(by: audience, connection) { removeAbandonedAudiences() }
      let hasRoom = makeRoom(forShapes: own.load, connection)
      // Filters that are added later are checked one by one.
      guard own.isCovered || (hasRoom && !edge.memory.isOverdrawn(by: audience, connection)) else { return false }
      own.isCovered = true
    }
    // A stored session resumes its subscriptions without asking for a place.
    edge.connectionBudget.establish(connection)
    edge.memory.countFilters(of: connection, in: audience)
    audience.emptySince = nil
    fanout.addReader(to: audience, connection.key)
    reader.audience = audience
    reader.place = .catchingUp
    return true
  }

  private func sharedAudience(_ format: EventFormat, for reader: Reader, _ connection: Connection) -> Audience? {
    let filters = Set(reader.filters).sorted { $0.bytes.precedes($1.bytes) }
    let load = FilterLoad(filters)
    let weight = load.weight + (format.selection?.weight ?? 0)
    guard makeRoom(forShapes: load, connection) else { return nil }
    if !edge.memory.covers(filters: weight, of: connection), !fanout.hasAudience(format, filters) {
      // The client may have left an audience for this one.
      removeAbandonedAudiences()
      guard edge.memory.covers(filters: weight, of: connection) else { return nil }
    }
    let count = fanout.audienceCount
    let audience = fanout.audience(format, filters, now: now)
    if fanout.audienceCount > count {
      audienceWeight += weight
      edge.memory.charge(audience, weight: weight, to: connection)
      charge(shapes: load, of: audience, to: connection)
    }
    return audience
  }

  func abandonOwnAudience(of connection: Connection) {
    guard let audience = connection.ownAudience else { return }
    connection.ownAudience = nil
    edge.memory.release(audience)
    shapes.release(audience: audience.index)
    fanout.abandon(audience, edge.jobs)
    requestVisit(of: audience)
  }

  func remove(_ audience: Audience) {
    audienceWeight -= audience.filters.weight + (audience.format.selection?.weight ?? 0)
    usedAudienceWeight = min(usedAudienceWeight, audienceWeight)
    edge.memory.release(audience)
    shapes.release(audience: audience.index)
    fanout.removeAudience(audience)
  }

  func removeAbandonedAudiences() {
    fanout.audiences.indices.forEach(removeIfAbandoned)
    usedAudienceWeight = audienceWeight
  }

  func beginRemovingAbandonedAudiences() {
    // Each removal lowers it again.
    usedAudienceWeight = audienceWeight
    edge.jobs.forEach(fanout.audiences.indices, removeIfAbandoned)
  }

  func removeIfAbandoned(_ index: Int) {
    if let audience = fanout.audiences[index], audience.isEmpty { remove(audience) }
  }
}
