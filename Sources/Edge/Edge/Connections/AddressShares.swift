internal import Core
internal import EdgeKit

/// Selects the connections to evict when a resource of anonymous clients is used up: those of the IP address that uses
/// most of it.
///
/// An anonymous client can get new tokens, client identifiers and IPv6 addresses for free, so only its
/// `RemoteAddress.network` counts. No address has a limit of its own, because a whole office can be behind it.
///
/// Each event loop ranks its own clients. A client can choose its loop by its port, so the loops tell each other the
/// usage of their heaviest addresses. A loop evicts unless the heaviest address of another loop uses more than twice as
/// much as its own.
final class AddressShares: EdgeService {
  enum Resource: Int, CaseIterable {
    /// The connections in each `ConnectionBudget.Place`.
    case pending, anonymous, users
    /// The bytes that count for the anonymous clients' `MemoryBudgets`.
    case filters, output
    /// The bytes in the anonymous clients' sockets, see `SocketMemory`.
    case sockets

    /// Among pending connections and unsent output, the oldest is evicted first, because it is the least likely to make
    /// progress. Among clients that are being served, the newest is evicted first.
    fileprivate var order: Holdings.Order { self == .pending || self == .output ? .oldestFirst : .newestFirst }

    fileprivate var limit: String {
      switch self {
      case .pending, .anonymous, .users: "--max-connections"
      case .filters, .output: "--user-memory"
      case .sockets: "--memory"
      }
    }
  }

  /// The most evictions for one resource in one turn. More would make the turn long, so the next turn continues.
  static let closedPerTurn = 256

  unowned let edge: EdgeLoop
  private var holdings = Resource.allCases.map { Holdings($0.order) }
  /// The largest amounts that this event loop has announced to the others.
  private var announced = Resource.allCases.map { _ in 0 }
  private(set) var hasChanged = false
  /// For each resource, when it was last used up.
  private var usedUpAt: [Instant?] = Resource.allCases.map { _ in nil }

  init(_ edge: EdgeLoop) { self.edge = edge }

  // MARK: Counting

  /// Without access control, every client is a server, and no client is evicted for another.
  func set(_ resource: Resource, of connection: Connection, to amount: Int) {
    guard amount > 0 ? edge.isAccessEnforced : count(resource) > 0 else { return }
    holdings[resource.rawValue].set(amount, in: connection.key.index, of: connection.address.network)
    hasChanged = true
  }

  /// The number of this event loop's connections that use the resource.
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

  // MARK: Evicting

  /// Whether this event loop must evict: its heaviest address uses at least half as much as that of any other loop.
  func hasHeaviestAddress(_ resource: Resource) -> Bool {
    largest(resource) > 0 && 2 * largest(resource) >= largestOnOtherLoops(resource)
  }

  /// Whether a heavier address will be evicted if this address takes `more` of a resource that is used up.
  func hasPrecedence(_ address: RemoteAddress, for more: Int, of resource: Resource) -> Bool {
    let wanted = amount(resource, at: address) + more
    return largest(resource) > wanted || largestOnOtherLoops(resource) > 2 * wanted
  }

  /// Evicts connections of the heaviest addresses while `isNearlyFull`. `closed` runs after each eviction.
  func makeRoom(_ resource: Resource, while isNearlyFull: () -> Bool, closed: (Audience?) -> Void = { _ in }) {
    for _ in 0..<Self.closedPerTurn {
      guard count(resource) > 0, isNearlyFull(), hasHeaviestAddress(resource), let next = next(resource) else { return }
      let audience = next.sharedAudience
      evict(next, for: resource)
      closed(audience)
      // The next turn announces the new amounts to the other event loops, and evicts more if necessary.
      host.requestImmediateTurn()
    }
  }

  /// The connection to evict next.
  func next(_ resource: Resource) -> Connection? {
    holdings[resource.rawValue].largest.flatMap { connections[slot: Int($0.slot)] }
  }

  func evict(_ connection: Connection, for resource: Resource) {
    // A change of the rules can have made the client a server.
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

  /// The heaviest address can be an attacker, an office or a proxy, so the notice names none.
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
