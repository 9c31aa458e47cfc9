internal import Core
internal import EdgeKit

/// Decides who is disconnected when anonymous clients need more of something than there is: the IP address that has most.
///
/// An anonymous client can get new tokens, client identifiers and IPv6 addresses for free, so only its
/// `RemoteAddress.network` counts. No address has a limit of its own, because a whole office can be behind it.
///
/// Each event loop ranks its own clients. A client can choose its loop by its port, so the loops tell each other their
/// largest amounts. These are never quite equal, and a loop acts unless another one has more than twice as much.
final class AddressShares: EdgeService {
  enum Resource: Int, CaseIterable {
    /// The connections in each `ConnectionBudget.Place`.
    case pending, anonymous, users
    /// The bytes that count for the anonymous clients' `MemoryBudgets`.
    case filters, output
    /// The bytes in the anonymous clients' sockets, see `SocketMemory`.
    case sockets

    /// A pending connection or an output that has waited longest is the least likely to get on. Of those that are served, the ones
    /// that were there first stay.
    fileprivate var order: Holdings.Order { self == .pending || self == .output ? .oldestFirst : .newestFirst }

    fileprivate var limit: String {
      switch self {
      case .pending, .anonymous, .users: "--max-connections"
      case .filters, .output: "--user-memory"
      case .sockets: "--memory"
      }
    }
  }

  /// For one resource. More would make the turn long, so the next one continues.
  static let closedPerTurn = 256

  unowned let edge: EdgeReactor
  private var holdings = Resource.allCases.map { Holdings($0.order) }
  /// The largest amounts that the other event loops know.
  private var announced = Resource.allCases.map { _ in 0 }
  private(set) var hasChanged = false
  /// For each resource, when it was last used up.
  private var usedUpAt: [Instant?] = Resource.allCases.map { _ in nil }

  init(_ edge: EdgeReactor) { self.edge = edge }

  // MARK: Counting

  /// Without access control, every client is a server, and none gives way to another.
  func set(_ resource: Resource, of connection: Connection, to amount: Int) {
    guard amount > 0 ? edge.isAccessEnforced : count(resource) > 0 else { return }
    holdings[resource.rawValue].set(amount, in: connection.key.index, of: connection.address.network)
    hasChanged = true
  }

  /// The number of this event loop's connections that hold some.
  func count(_ resource: Resource) -> Int { holdings[resource.rawValue].count }

  func amount(_ resource: Resource, at address: RemoteAddress) -> Int {
    holdings[resource.rawValue].amount(of: address.network)
  }

  func largest(_ resource: Resource) -> Int { holdings[resource.rawValue].largest?.amount ?? 0 }

  func largestOnOtherLoops(_ resource: Resource) -> Int {
    settings.access.largestHoldings.amount(of: resource.rawValue, except: id)
  }

  /// Call this at the end of a turn in which something `hasChanged`.
  func announce() {
    hasChanged = false
    guard Resource.allCases.contains(where: { announced[$0.rawValue] != largest($0) }) else { return }
    for resource in Resource.allCases { announced[resource.rawValue] = largest(resource) }
    settings.access.largestHoldings.set(announced, of: id)
  }

  // MARK: Giving way

  /// Whether it is for this event loop to make room.
  func hasHeaviestAddress(_ resource: Resource) -> Bool {
    largest(resource) > 0 && 2 * largest(resource) >= largestOnOtherLoops(resource)
  }

  /// Whether another address will give way if this one takes `more` of what is used up.
  func hasPrecedence(_ address: RemoteAddress, for more: Int, of resource: Resource) -> Bool {
    let wanted = amount(resource, at: address) + more
    return largest(resource) > wanted || largestOnOtherLoops(resource) > 2 * wanted
  }

  /// Closes connections of the addresses that have most, while `isNearlyFull`. `closed` runs after each.
  func makeRoom(_ resource: Resource, while isNearlyFull: () -> Bool, closed: (Audience?) -> Void = { _ in }) {
    for _ in 0..<Self.closedPerTurn {
      guard count(resource) > 0, isNearlyFull(), hasHeaviestAddress(resource), let next = next(resource) else { return }
      let audience = next.sharedAudience
      evict(next, for: resource)
      closed(audience)
      // That turn tells the other event loops, and continues if more must go.
      host.requestImmediateTurn()
    }
  }

  /// The connection that gives way next.
  func next(_ resource: Resource) -> Connection? {
    holdings[resource.rawValue].largest.flatMap { connections[slot: Int($0.slot)] }
  }

  func evict(_ connection: Connection, for resource: Resource) {
    // A change of the rules can have made it a server.
    if connection.access.countsAsUser, connection.isServer { return connection.updatePlace() }
    noteUsedUp(resource)
    connection.recordRefusal(
      .limit, "The node has reached \(resource.limit), and has closed a connection of the address that has most.")
    if resource == .output { counters.writeTimeouts += 1 }
    if resource == .output || resource == .filters { connection.noteDisconnect(.memoryLimit) }
    edge.close(connection, discardsOutput: true)
  }

  // MARK: The status

  /// Call this when a client is refused or closed for lack of the resource.
  func noteUsedUp(_ resource: Resource) { usedUpAt[resource.rawValue] = now }

  /// The address with most connections can be an attacker, an office or a proxy, so the notice blames none.
  func add(to report: inout PluginReport) {
    for (resource, time) in zip(Resource.allCases, usedUpAt) {
      guard let time, now - time < PluginReport.noticeTime else { continue }
      report.notices.append(
        "the node has reached \(resource.limit), and refuses or disconnects clients, beginning with the IP addresses that"
          + " use most; 'tidings refusals' lists them. Raise the limit, or add a node")
    }
  }
}

extension Connection {
  /// The audience whose filters the client uses, also while it is not a member.
  var sharedAudience: Audience? { audience ?? (reader ?? waitingPoll)?.audience }
}
