internal import Core
internal import EdgeKit
internal import ShardAPI

/// Limits the `FilterShape`s to which each owner subscribes on an event loop, and with them the time that its filters
/// add to every message.
///
/// As with memory, the owner that creates an audience pays for it.
struct ShapeBudget {
  /// By the index of the audience. Most audiences have no shape that counts, and are not here.
  private var charges: [Int: (owners: [Owner], shapes: [FilterShape])] = [:]
  /// The audiences that have each shape.
  private var audiences: [Owner: [FilterShape: Set<Int>]] = [:]

  /// Whether the owner may have these filters, beside those of its audiences for which `counts` is true.
  func covers(_ load: FilterLoad, of owner: Owner, counts: (Int) -> Bool = { _ in true }) -> Bool {
    func levels(of owner: Owner, adding new: some Sequence<FilterShape>) -> Int {
      var shapes = Set(new)
      for (shape, holders) in audiences[owner] ?? [:] where holders.contains(where: counts) { shapes.insert(shape) }
      return shapes.reduce(0) { $0 + $1.deepLevels }
    }
    let own = levels(of: owner, adding: load.shapes.keys)
    guard owner.tier == .anonymous else { return own <= FilterShape.mostDeepLevels }
    // Anonymous clients share one budget, with some spare room for IP addresses that use little of it. A shape that
    // already exists costs no further time.
    let all = levels(of: .anonymous, adding: load.shapes.keys)
    return all == levels(of: .anonymous, adding: [FilterShape]())
      || AccountID.hasRoom(used: all - 1, own: own - 1, limit: FilterShape.mostDeepLevels)
  }

  mutating func charge(_ load: FilterLoad, ofAudience index: Int, to owner: Owner) {
    let owners = owner.tier == .anonymous ? [owner, .anonymous] : [owner]
    charges[index] = (owners, Array(load.shapes.keys))
    for owner in owners {
      for shape in load.shapes.keys { audiences[owner, default: [:]][shape, default: []].insert(index) }
    }
  }

  mutating func release(audience index: Int) {
    guard let (owners, shapes) = charges.removeValue(forKey: index) else { return }
    for owner in owners {
      for shape in shapes {
        audiences[owner]?[shape]?.remove(index)
        if audiences[owner]?[shape]?.isEmpty == true { audiences[owner]?[shape] = nil }
      }
      if audiences[owner]?.isEmpty == true { audiences[owner] = nil }
    }
  }
}

extension ReadingService {
  /// Throws if a connection may not subscribe to these filters. Abandoned audiences do not count, because
  /// `makeRoom` removes them.
  func check(shapes load: FilterLoad, _ connection: Connection) throws(Problem) {
    guard let owner = owner(charged: load, connection) else { return }
    let isCovered = shapes.covers(load, of: owner) { fanout.audiences[$0]?.isEmpty == false }
    guard isCovered else { throw .tooManyShapes }
  }

  /// Checks again when the filters get their audience. Other connections can have subscribed in the same turn, and
  /// stored sessions were not checked.
  func makeRoom(forShapes load: FilterLoad, _ connection: Connection) -> Bool {
    guard let owner = owner(charged: load, connection), !shapes.covers(load, of: owner) else { return true }
    removeAbandonedAudiences()
    return shapes.covers(load, of: owner)
  }

  /// Replaces an earlier charge for the same audience.
  func charge(shapes load: FilterLoad, of audience: Audience, to connection: Connection) {
    shapes.release(audience: audience.index)
    if let owner = owner(charged: load, connection) { shapes.charge(load, ofAudience: audience.index, to: owner) }
  }

  /// Nil if nothing counts. Without access control, all clients would share one budget, and each of them may do
  /// anything anyway.
  private func owner(charged load: FilterLoad, _ connection: Connection) -> Owner? {
    if load.shapes.isEmpty || connection.traits.contains(.isOfNode) || connection.owner.isImplicit { return nil }
    return connection.access.countsAsUser ? connection.owner : Owner(anonymousAt: connection.address.networkText)
  }
}
