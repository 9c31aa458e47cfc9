internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

/// Enforces the connection limit of a node across all its event loops, and divides the limit among kinds of clients.
///
/// ```
///   user        its quota, by the rule of `Quota`
///   anonymous   the room that users leave; evicted for a user, or for a client at an IP address with fewer connections
///   pending     all free room; evicted for other pending connections
/// ```
///
/// Users and anonymous clients cannot take the last 6.25 % of the limit. So servers find room, and a new socket never
/// evicts a client that is being served. `AddressShares` selects the connections to evict.
///
/// A few more connections are held in reserve for health checks. An orchestrator would otherwise restart a node that is
/// only full.
final class ConnectionBudget: EdgeService {
  /// The number of reserved connections of all event loops together. Each is held only for the duration of one request.
  static let reserve = 64
  /// A user's quota of connections is never lower than this.
  static let smallestShare = 16
  /// This many new sockets may exceed the limit until another event loop has made room, so that users can still sign in.
  static let extraPending = 32

  private static let anonymousMemory: [AddressShares.Resource] = [.filters, .output, .sockets]

  enum Place: UInt8 {
    /// A connection that is closed, is the node's own, or is from the reserve.
    case none
    /// A client without a user that has neither subscribed nor published. It may still sign in.
    case pending
    /// A client without a user that has subscribed or published.
    case anonymous
    case user
    /// A connection that carries anonymous clients or users, such as HTTP/2. Its clients are evicted one by one.
    case carrier
    /// A server, or its carrier.
    case server

    var isEvictable: Bool { self == .pending || self == .anonymous }
    fileprivate var isEstablished: Bool { self != .none && self != .pending }

    fileprivate var resource: AddressShares.Resource? {
      switch self {
      case .pending: .pending
      case .anonymous: .anonymous
      case .user: .users
      case .none, .carrier, .server: nil
      }
    }
  }

  enum Pool {
    case regular, reserve

    var count: ClientCount { self == .regular ? .connections : .reservedConnections }
  }

  unowned let edge: EdgeLoop
  var limit: Int
  /// The place of each connection, by slot. Only `move` changes a place, and it updates all counts with it.
  private var places: [Place] = []

  init(_ edge: EdgeLoop) {
    self.edge = edge
    limit = edge.settings.maximumConnections
  }

  private var shares: AddressShares { edge.addressShares }
  private var count: Int { host.changeClientCount(.connections, by: 0) }
  var pendingCount: Int { host.changeClientCount(.pending, by: 0) }
  var anonymousCount: Int { host.changeClientCount(.anonymous, by: 0) }
  /// The limit for users and anonymous clients. Pending connections do not count.
  private var room: Int { limit - Quota.reserve(of: limit, against: .user) }

  // MARK: New sockets

  /// Counts one more connection in `pool`. Returns nil, and counts nothing, if the pool already has `most`.
  func acquire(_ pool: Pool, upTo most: Int) -> Pool? {
    if host.changeClientCount(pool.count, by: 1) <= most { return pool }
    release(pool)
    return nil
  }

  func release(_ pool: Pool) { _ = host.changeClientCount(pool.count, by: -1) }

  /// Returns nil if the node has no room for the socket.
  func findRoom(for socket: ClientSocket, servesHealthChecks: Bool) -> Pool? {
    var most = limit
    if !edge.isAccessEnforced {
      if edge.pressure.isHigh { most = 0 }
    } else if count >= limit, pendingCount + anonymousCount > 0 {
      most += Self.extraPending
      if shares.hasHeaviestAddress(.pending) || count >= most { evictPending(except: sockets.carrier(of: socket)) }
    }
    return acquire(.regular, upTo: most) ?? (servesHealthChecks ? acquire(.reserve, upTo: Self.reserve) : nil)
  }

  private func evictPending(except carrier: Connection?) {
    if let carrier, shares.next(.pending) === carrier { shares.set(.pending, of: carrier, to: 1) }
    if let next = shares.next(.pending), next !== carrier { shares.evict(next, for: .pending) }
  }

  // MARK: Places

  func place(of connection: Connection) -> Place {
    // The slot of a closed connection may belong to another one by now.
    !connection.isClosed && Int(connection.key.index) < places.count ? places[Int(connection.key.index)] : .none
  }

  /// Call this when the place or the address of a connection may have changed, while it has its slot.
  func updatePlace(of connection: Connection) {
    move(connection, to: fixedPlace(of: connection) ?? (place(of: connection) == .anonymous ? .anonymous : .pending))
  }

  /// The place that follows from the connection's own state; nil if the connection is pending or anonymous.
  private func fixedPlace(of connection: Connection) -> Place? {
    if connection.isClosed || connection.isFromReserve || connection.traits.contains(.isOfNode) { return Place.none }
    if connection.access.countsAsUser { return connection.isServer ? .server : .user }
    guard let carried = connection.extras?.carried, carried.established > 0 else { return nil }
    return carried.servers > 0 ? .server : .carrier
  }

  private func move(_ connection: Connection, to new: Place) {
    let slot = Int(connection.key.index)
    while places.count <= slot { places.append(.none) }
    let old = exchange(&places[slot], with: new)
    if let resource = new.resource { shares.set(resource, of: connection, to: 1) }
    guard old != new else { return }
    if let resource = old.resource { shares.set(resource, of: connection, to: 0) }
    if !connection.countsForAddress { for kind in Self.anonymousMemory { shares.set(kind, of: connection, to: 0) } }
    let carrier = sockets.carrier(of: connection.socket)
    add(old, times: -1, within: carrier)
    add(new, times: 1, within: carrier)
    if let carrier, !carrier.isClosed, old.isEstablished || new.isEstablished { updatePlace(of: carrier) }
  }

  private func add(_ place: Place, times change: Int, within carrier: Connection?) {
    if place.isEvictable { _ = host.changeClientCount(place == .pending ? .pending : .anonymous, by: change) }
    guard place.isEstablished else { return }
    carrier?.changeExtras { extras in
      extras.carried.established += change
      if place == .server { extras.carried.servers += change }
    }
  }

  // MARK: Anonymous clients

  /// Admits a pending connection as anonymous, if there is room or another address has more. Returns false otherwise.
  @discardableResult func establish(_ connection: Connection) -> Bool {
    guard place(of: connection) == .pending, edge.isAccessEnforced, !connection.mustSignIn else { return true }
    guard count - pendingCount < room || shares.hasPrecedence(connection.address, for: 1, of: .anonymous) else {
      return false
    }
    move(connection, to: .anonymous)
    return true
  }

  /// Throws if the node has no room for the client to subscribe.
  func requirePlace(for connection: Connection) throws(Problem) {
    // A proxy uses one connection for the requests of many addresses.
    if place(of: connection) == .anonymous { return updatePlace(of: connection) }
    guard !establish(connection) else { return }
    shares.noteUsedUp(.anonymous)
    throw Problem(
      .unavailable,
      "This node is near its --max-connections of \(limit), and your IP address has at least "
        + "\(shares.amount(.anonymous, at: connection.address)) of them. Sign in, or try again later."
    )
  }

  /// Evicts anonymous and pending connections while the node is over its limit, whichever event loop has admitted the
  /// excess.
  func trim() {
    shares.makeRoom(.anonymous, while: { count - pendingCount > room })
    shares.makeRoom(.pending, while: { count > limit && pendingCount > Self.extraPending })
  }

  // MARK: Users

  /// A user's quota of connections, assuming that it opens one more. Nil if only servers are admitted.
  var shareOfUser: Int? {
    let total = count - pendingCount - anonymousCount + 1
    guard total <= room else { return nil }
    return max(Self.smallestShare, Quota.share(of: limit, total: total, for: .user))
  }

  /// An application may give anybody a new user name. So if one IP address has most of the users' connections, one of
  /// its connections is evicted for a user at another address.
  func makeRoom(forUser connection: Connection) {
    guard shareOfUser == nil, shares.largest(.users) > max(Self.smallestShare, shares.count(.users) / 2),
      let next = shares.next(.users), next.address.network != connection.address.network
    else { return }
    shares.evict(next, for: .users)
  }
}

extension Connection {
  /// Whether the connection's memory is charged to its IP address. A carrier has no user, even if its clients have.
  var countsForAddress: Bool { !access.countsAsUser && edge.connectionBudget.place(of: self) != .none }

  /// Whether a full node can evict this connection to admit another one.
  var isEvictable: Bool { edge.connectionBudget.place(of: self).isEvictable }

  func updatePlace() { edge.connectionBudget.updatePlace(of: self) }
}
