internal import Core
internal import ShardAPI

/// Divides the connections of a node, over all its event loops.
///
/// Users share them by the rule of `Quota`. Clients that have not signed in can have all that users leave, because a
/// full node closes one of them for each new client. Users cannot take the last sixteenth, so a server always finds one
/// to displace.
///
/// A few more connections are held in reserve for health checks. An orchestrator would otherwise restart a node that is
/// only full.
struct ConnectionBudget {
  /// The number of reserved connections of all event loops together. Each is held only for the duration of one request.
  static let reserve = 64
  /// A user can have this many, however full the node is.
  static let smallestShare = 16
  /// So few clients without a user are taken to be signing in, and are closed only if there are no others.
  static let fewArrivals = 32

  var limit: Int
  private let host: any EdgeHost
  /// By slot. Looking here is much faster than looking at the connections, of which a million can have users.
  private var isDisplaceable: [Bool] = []
  private(set) var displaceableOnLoop = 0
  private var lastDisplaced = 0

  init(limit: Int, host: any EdgeHost) {
    self.limit = limit
    self.host = host
  }

  enum Pool {
    case regular, reserve

    var count: ClientCount { self == .regular ? .connections : .reservedConnections }
  }

  var count: Int { host.changeClientCount(.connections, by: 0) }
  var displaceable: Int { host.changeClientCount(.displaceable, by: 0) }

  /// Returns nil if there are `most` connections already.
  func acquire(_ pool: Pool, upTo most: Int) -> Pool? {
    if host.changeClientCount(pool.count, by: 1) <= most { return pool }
    release(pool)
    return nil
  }

  func release(_ pool: Pool) { _ = host.changeClientCount(pool.count, by: -1) }

  /// How many connections a user may have, if it adds one to those of all users. Nil if only servers get more.
  var shareOfUser: Int? {
    let total = count - displaceable + 1
    guard total <= limit - Quota.reserve(of: limit, against: .user) else { return nil }
    return max(Self.smallestShare, Quota.share(of: limit, total: total, for: .user))
  }

  mutating func set(_ slot: Int, isDisplaceable new: Bool) {
    while isDisplaceable.count <= slot { isDisplaceable.append(false) }
    guard exchange(&isDisplaceable[slot], with: new) != new else { return }
    displaceableOnLoop += new ? 1 : -1
    _ = host.changeClientCount(.displaceable, by: new ? 1 : -1)
  }

  /// Goes round all slots. A new client gets the one that was returned last, and so has a whole round to sign in.
  mutating func nextToDisplace() -> Int? {
    guard displaceableOnLoop > 0 else { return nil }
    let next = isDisplaceable.dropFirst(lastDisplaced + 1).firstIndex(of: true) ?? isDisplaceable.firstIndex(of: true)
    lastDisplaced = next ?? 0
    return next
  }
}
