internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

/// Divides the connections of a node, over all its event loops.
///
/// ```
///   user      its share by the rule of `Quota`
///   viewer    what users leave; gives way to users, and to viewers at an address that has fewer
///   arrival   all that is free; gives way to other arrivals
/// ```
///
/// Users and viewers cannot take the last sixteenth. So servers find room, and a new socket never takes the place of a
/// client that is being served. `AddressShares` selects who gives way.
///
/// A few more connections are held in reserve for health checks. An orchestrator would otherwise restart a node that is
/// only full.
final class ConnectionBudget: EdgeService {
  /// The number of reserved connections of all event loops together. Each is held only for the duration of one request.
  static let reserve = 64
  /// A user can have this many, however full the node is.
  static let smallestShare = 16
  /// So few arrivals are taken to be signing in, and can exceed the limit until another event loop has made room.
  static let fewArrivals = 32

  private static let memoryOfVisitors: [AddressShares.Resource] = [.filters, .output, .sockets]

  enum Place: UInt8 {
    /// It is closed, the node's own, or from the reserve.
    case none
    /// A visitor that has neither subscribed nor published. It may be a user that has not said so yet.
    case arrival
    /// A visitor that has.
    case viewer
    case user
    /// It carries viewers or users, which give way one by one.
    case carrier
    /// A server, or its carrier.
    case server

    var isDisplaceable: Bool { self == .arrival || self == .viewer }
    fileprivate var isEstablished: Bool { self != .none && self != .arrival }

    fileprivate var resource: AddressShares.Resource? {
      switch self {
      case .arrival: .arrivals
      case .viewer: .viewers
      case .user: .users
      case .none, .carrier, .server: nil
      }
    }
  }

  enum Pool {
    case regular, reserve

    var count: ClientCount { self == .regular ? .connections : .reservedConnections }
  }

  unowned let edge: EdgeReactor
  var limit: Int
  /// By slot.
  private var places: [Place] = []

  init(_ edge: EdgeReactor) {
    self.edge = edge
    limit = edge.settings.maximumConnections
  }

  private var shares: AddressShares { edge.addressShares }
  private var count: Int { host.changeClientCount(.connections, by: 0) }
  var arrivals: Int { host.changeClientCount(.arrivals, by: 0) }
  var viewers: Int { host.changeClientCount(.viewers, by: 0) }
  /// For all but arrivals.
  private var room: Int { limit - Quota.reserve(of: limit, against: .user) }

  // MARK: New sockets

  /// Returns nil if there are `most` connections already.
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
    } else if count >= limit, arrivals + viewers > 0 {
      most += Self.fewArrivals
      if shares.hasMost(.arrivals) || count >= most { displaceArrival(except: sockets.carrier(of: socket)) }
    }
    return acquire(.regular, upTo: most) ?? (servesHealthChecks ? acquire(.reserve, upTo: Self.reserve) : nil)
  }

  private func displaceArrival(except carrier: Connection?) {
    if let carrier, shares.next(.arrivals) === carrier { shares.set(.arrivals, of: carrier, to: 1) }
    if let next = shares.next(.arrivals), next !== carrier { shares.displace(next, for: .arrivals) }
  }

  // MARK: Places

  func place(of connection: Connection) -> Place {
    // The slot of a closed connection may belong to another one by now.
    !connection.isClosed && Int(connection.key.index) < places.count ? places[Int(connection.key.index)] : .none
  }

  /// Call this when the place or the address of a connection may have changed, while it has its slot.
  func updatePlace(of connection: Connection) {
    move(connection, to: fixedPlace(of: connection) ?? (place(of: connection) == .viewer ? .viewer : .arrival))
  }

  /// Nil for an arrival or a viewer.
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
    if !connection.paysAsVisitor { for kind in Self.memoryOfVisitors { shares.set(kind, of: connection, to: 0) } }
    let carrier = sockets.carrier(of: connection.socket)
    add(old, times: -1, within: carrier)
    add(new, times: 1, within: carrier)
    if let carrier, !carrier.isClosed, old.isEstablished || new.isEstablished { updatePlace(of: carrier) }
  }

  private func add(_ place: Place, times change: Int, within carrier: Connection?) {
    if place.isDisplaceable { _ = host.changeClientCount(place == .arrival ? .arrivals : .viewers, by: change) }
    guard place.isEstablished else { return }
    carrier?.changeExtras { extras in
      extras.carried.established += change
      if place == .server { extras.carried.servers += change }
    }
  }

  // MARK: Viewers

  /// Makes a visitor a viewer, if there is room or another address has more. Returns false if it stays an arrival.
  @discardableResult func establish(_ connection: Connection) -> Bool {
    guard place(of: connection) == .arrival, edge.isAccessEnforced, !connection.isStranger else { return true }
    guard count - arrivals < room || shares.hasPrecedence(connection.address, for: 1, of: .viewers) else {
      return false
    }
    move(connection, to: .viewer)
    return true
  }

  /// Throws if the node has no room for the client to subscribe.
  func requirePlace(for connection: Connection) throws(Problem) {
    // A proxy uses one connection for the requests of many addresses.
    if place(of: connection) == .viewer { return updatePlace(of: connection) }
    guard !establish(connection) else { return }
    shares.name(connection.address, for: .viewers)
    throw Problem(
      .unavailable,
      "This node is near its --max-connections. Your address has at least "
        + "\(shares.amount(.viewers, at: connection.address)) of them, and no other has much more. Sign in, or try again later."
    )
  }

  /// Closes the connections whose room others have taken, on any event loop.
  func trim() {
    shares.makeRoom(.viewers, while: { count - arrivals > room })
    shares.makeRoom(.arrivals, while: { count > limit && arrivals > Self.fewArrivals })
  }

  // MARK: Users

  /// How many connections a user may have, if it adds one to those of all users. Nil if only servers get more.
  var shareOfUser: Int? {
    let total = count - arrivals - viewers + 1
    guard total <= room else { return nil }
    return max(Self.smallestShare, Quota.share(of: limit, total: total, for: .user))
  }

  /// An application may give anybody a new name. So if one address has most of the users' connections, it gives one of
  /// them to a user at another address.
  func makeRoom(forUser connection: Connection) {
    guard shareOfUser == nil, shares.largest(.users) > max(Self.smallestShare, shares.count(.users) / 2),
      let next = shares.next(.users), next.address.network != connection.address.network
    else { return }
    shares.displace(next, for: .users)
  }
}

extension Connection {
  /// Whether its memory counts for its address. A carrier has no user, even if its clients have.
  var paysAsVisitor: Bool { !access.countsAsUser && edge.connectionBudget.place(of: self) != .none }

  /// Whether a full node can close this connection for another one.
  var isDisplaceable: Bool { edge.connectionBudget.place(of: self).isDisplaceable }

  func updatePlace() { edge.connectionBudget.updatePlace(of: self) }
}
