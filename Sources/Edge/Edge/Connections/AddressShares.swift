internal import Core
internal import EdgeKit

/// Decides who gives way when visitors need more of something than there is: the address that has most.
///
/// A visitor can get new tokens and client identifiers for free, and new IPv6 addresses, so only its
/// `RemoteAddress.network` counts. No address has a limit of its own, because a whole office can be behind it.
///
/// Each event loop ranks its own clients. A client can choose its loop by its port, so the loops tell each other their
/// largest amounts. These are never quite equal, and a loop acts unless another one has more than twice as much.
final class AddressShares: EdgeService {
  enum Resource: Int, CaseIterable {
    /// The connections in each `ConnectionBudget.Place`.
    case arrivals, viewers, users
    /// The bytes that count for the visitors' `MemoryBudgets`.
    case filters, output
    /// The bytes in the visitors' sockets, see `SocketMemory`.
    case sockets

    /// An arrival or an output that has waited longest is the least likely to get on. Of those that are served, the ones
    /// that were there first stay.
    fileprivate var order: Holdings.Order { self == .arrivals || self == .output ? .oldestFirst : .newestFirst }

    fileprivate var limit: String {
      switch self {
      case .arrivals, .viewers, .users: "--max-connections"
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
  /// For each resource, the largest holder that has lately had to give way.
  private var named: [(network: RemoteAddress, amount: Int, at: Instant)?] = Resource.allCases.map { _ in nil }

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
  func hasMost(_ resource: Resource) -> Bool {
    largest(resource) > 0 && 2 * largest(resource) >= largestOnOtherLoops(resource)
  }

  /// Whether another address will give way if this one takes `more` of what is used up.
  func hasPrecedence(_ address: RemoteAddress, for more: Int, of resource: Resource) -> Bool {
    let wanted = amount(resource, at: address) + more
    return largest(resource) > wanted || largestOnOtherLoops(resource) > 2 * wanted
  }

  /// Closes connections of the addresses that have most, while `isScarce`. `closed` runs after each.
  func makeRoom(_ resource: Resource, while isScarce: () -> Bool, closed: (Audience?) -> Void = { _ in }) {
    for _ in 0..<Self.closedPerTurn {
      guard count(resource) > 0, isScarce(), hasMost(resource), let next = next(resource) else { return }
      let audience = next.sharedAudience
      displace(next, for: resource)
      closed(audience)
      // That turn tells the other event loops, and continues if more must go.
      host.requestImmediateTurn()
    }
  }

  /// The connection that gives way next.
  func next(_ resource: Resource) -> Connection? {
    holdings[resource.rawValue].largest.flatMap { connections[slot: Int($0.slot)] }
  }

  func displace(_ connection: Connection, for resource: Resource) {
    // A change of the rules can have made it a server.
    if connection.access.countsAsUser, connection.isServer { return connection.updatePlace() }
    name(connection.address, for: resource)
    connection.recordRefusal(
      .limit, "The node has reached \(resource.limit), and has closed a connection of the address that has most.")
    if resource == .output { counters.writeTimeouts += 1 }
    if resource == .output || resource == .filters { connection.noteDisconnect(.memoryLimit) }
    edge.close(connection, discardsOutput: true)
  }

  // MARK: The status

  /// Call this when a client at the address is refused or closed.
  func name(_ address: RemoteAddress, for resource: Resource) {
    let amount = amount(resource, at: address)
    let last = named[resource.rawValue].flatMap { now - $0.at < PluginReport.noticeTime ? $0 : nil }
    // One connection is nothing to blame an address for.
    guard amount > last?.amount ?? 1 || last?.network == address.network else { return }
    named[resource.rawValue] = (address.network, max(amount, last?.amount ?? 0), now)
  }

  func add(to report: inout PluginReport) {
    for (resource, holder) in zip(Resource.allCases, named) {
      guard let holder, now - holder.at < PluginReport.noticeTime else { continue }
      report.notices.append(
        "it has reached \(resource.limit), and refuses or closes clients at \(holder.network.networkText) first, which "
          + "have most; block that address, or raise the limit. If it is your proxy, set --trusted-proxies")
    }
  }
}

extension Connection {
  /// The audience whose filters the client uses, also while it is not a member.
  var sharedAudience: Audience? { audience ?? (reader ?? waitingPoll)?.audience }
}
