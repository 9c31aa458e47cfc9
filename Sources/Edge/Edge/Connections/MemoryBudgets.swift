internal import Access
internal import Core
internal import EdgeKit
internal import Reading

/// Limits the memory that clients can make a node hold: for their filters, for input that they do not finish, and for
/// output that they do not accept.
///
/// Each connection has an allowance, which most connections never exceed. Memory beyond the allowance counts against
/// the budget of the connection's user on this node. All anonymous clients share one budget. When it is used up, the IP
/// address that uses most is evicted first; see `AddressShares`.
///
/// Thousands of connections that each stay within their allowance could still fill the node, and so could many users
/// within their budgets. So the allowances shrink when all clients together hold 50 % of `clientMemory`. At 100 %, the
/// budgets shrink too, except those of servers.
///
/// ```
///   filters   counted for as long as their audience exists     budget used up: further subscriptions are refused
///   in, out   counted for as long as the client holds it up    budget used up: the most stalled connections are closed
/// ```
final class MemoryBudgets: EdgeService {
  private static let filterAllowance = 64 << 10
  /// This is enough for a subscriber that catches up.
  private static let outputAllowance = 512 << 10
  private static let inputAllowance = EdgeLoop.inputPortion
  /// A stream of an HTTP/2 connection gets less, because a client can open another one by sending a few bytes.
  private static let streamFilterAllowance = 32 << 10
  private static let streamOutputAllowance = 4 << 10
  private static let streamInputAllowance = 4 << 10
  private static let smallestAllowance = Reservation.freeBytes
  /// In a full node, the budget of a user is divided by this number.
  private static let budgetDivisorWhenFull = 32

  /// The largest message, encoded as text.
  private static let largestResponse = RecordView.maximumLength

  private enum Kind { case filters, output }

  private struct Charge {
    let user: UserMeter
    let isOfServer: Bool
    /// The bytes beyond the allowance.
    let bytes: Int
    /// The bytes that count for the node's total.
    let heldBytes: Int
    /// Later charges have higher numbers.
    let number: Int
  }

  unowned(unsafe) let edge: EdgeLoop
  /// By the index of the audience. The user who creates an audience pays for it, and others join for free.
  private var filterCharges: [Int: Charge] = [:]
  private var grantCharges: [SlotKey: Charge] = [:]
  private var outputCharges: [SlotKey: Charge] = [:]
  private var lastNumber = 0
  /// The users whose output has exceeded their budget in this turn.
  private var overdrawn: [(user: UserMeter, budget: Int)] = []

  init(_ edge: EdgeLoop) { self.edge = edge }

  /// Changes what a user holds on all event loops, and returns the new number.
  @discardableResult private func change(_ kind: Kind, of user: UserMeter, by bytes: Int) -> Int {
    user.update { usage -> Int in
      if kind == .filters { usage.filterBytes += bytes } else { usage.outputBytes += bytes }
      return kind == .filters ? usage.filterBytes : usage.outputBytes
    }
  }

  /// Returns the charge, and what its user holds with it.
  private func charge(_ kind: Kind, _ bytes: Int, holding heldBytes: Int, to connection: Connection) -> (
    charge: Charge, total: Int
  ) {
    lastNumber += 1
    _ = host.changeClientCount(.heldBytes, by: heldBytes)
    let user = meter(of: connection)
    return (
      Charge(user: user, isOfServer: isServer(connection), bytes: bytes, heldBytes: heldBytes, number: lastNumber),
      bytes > 0 ? change(kind, of: user, by: bytes) : 0
    )
  }

  private func release(_ kind: Kind, _ charge: Charge?) {
    guard let charge else { return }
    _ = host.changeClientCount(.heldBytes, by: -charge.heldBytes)
    if charge.bytes > 0 { change(kind, of: charge.user, by: -charge.bytes) }
  }

  private var anonymousMeter: UserMeter { edge.access.everybody.meter }

  private func meter(of connection: Connection) -> UserMeter {
    connection.access.countsAsUser ? connection.access.meter : anonymousMeter
  }

  /// Whether the client's address can take `more` bytes for filters although the anonymous clients' budget is used up.
  /// `trimAnonymous` then evicts heavier addresses. That may happen on another event loop, so until then the total is
  /// limited to twice the budget.
  private func mayOverdraw(by more: Int, _ connection: Connection) -> Bool {
    connection.countsForAddress && change(.filters, of: anonymousMeter, by: 0) + more <= 2 * settings.userMemory
      && edge.addressShares.hasPrecedence(connection.address, for: more, of: .filters)
  }

  /// Whether the client can have this many more bytes of filters.
  private func covers(_ more: Int, of connection: Connection) -> Bool {
    change(.filters, of: meter(of: connection), by: 0) + more <= budget(of: connection)
      || mayOverdraw(by: more, connection)
  }

  private var heldByNode: Int { host.changeClientCount(.heldBytes, by: 0) }

  /// Without access control, all clients have one budget, and there are no others to keep room for.
  private func isServer(_ connection: Connection) -> Bool { edge.isAccessEnforced && connection.isServer }

  private func budget(isServer: Bool) -> Int {
    settings.userMemory / (heldByNode > settings.clientMemory && !isServer ? Self.budgetDivisorWhenFull : 1)
  }

  private func budget(of connection: Connection) -> Int { budget(isServer: isServer(connection)) }

  private func excess(_ bytes: Int, over allowance: Int) -> Int {
    guard bytes > Self.smallestAllowance else { return 0 }
    return max(0, bytes - (heldByNode > settings.clientMemory / 2 ? Self.smallestAllowance : allowance))
  }

  // MARK: Filters

  private func excess(ofFilters weight: Int, _ connection: Connection) -> Int {
    if connection.traits.contains(.isOfNode) { return 0 }
    return excess(weight, over: connection.socket.isCarried ? Self.streamFilterAllowance : Self.filterAllowance)
  }

  /// Throws if a connection may not go from the `current` filters to the `wanted` ones.
  func check(filters wanted: FilterLoad, insteadOf current: FilterLoad = FilterLoad(), _ connection: Connection)
    throws(Problem)
  {
    guard wanted.count <= settings.maximumFilters else {
      throw Problem(
        .badRequest, "The subscriptions of a connection can have at most \(settings.maximumFilters) filters.")
    }
    guard wanted.weight - wanted.count * Filter.leastWeight <= RequestLimits.filterBytes else { throw .tooManyFilters }
    let more = excess(ofFilters: wanted.weight, connection) - excess(ofFilters: current.weight, connection)
    guard more > 0, !covers(more, of: connection) else { return }
    let user = meter(of: connection)
    var missing = change(.filters, of: user, by: 0) + more - budget(of: connection)
    // An audience outlives its last member for a while. It is removed as soon as its memory is needed, so it must not
    // keep a user that has just unsubscribed from subscribing again.
    if missing > 0 {
      for (index, charge) in filterCharges where charge.user === user && fanout.audiences[index]?.isEmpty == true {
        missing -= charge.bytes
      }
    }
    guard missing > 0 else { return }
    var subject = "The filters of your connections have used up --user-memory."
    if connection.countsForAddress, edge.isAccessEnforced {
      edge.addressShares.noteUsedUp(.filters)
      let own = ByteSize.rounded(edge.addressShares.amount(.filters, at: connection.address))
      subject =
        "The filters of anonymous clients have used up --user-memory, \(ByteSize.rounded(settings.userMemory)). Your IP address has at least \(own) of it."
    }
    throw Problem(.tooManyRequests, "\(subject) End other subscriptions, or use fewer filters.")
  }

  /// Whether the budget of the connection's user covers a new audience whose filters have this weight.
  func covers(filters weight: Int, of connection: Connection) -> Bool {
    let bytes = excess(ofFilters: weight, connection)
    return bytes == 0 || covers(bytes, of: connection)
  }

  /// Whether the user of an audience holds more filters than its budget covers.
  func isOverdrawn(by audience: Audience, _ connection: Connection) -> Bool {
    guard let charge = filterCharges[audience.index], charge.bytes > 0 else { return false }
    return change(.filters, of: charge.user, by: 0) > budget(isServer: charge.isOfServer)
      && !mayOverdraw(by: 0, connection)
  }

  /// Ranks an anonymous client by the audience that it uses, also if another client has created it. Otherwise an address could keep audiences
  /// that count for no connection.
  func countFilters(of connection: Connection, in audience: Audience?) {
    guard connection.countsForAddress else { return }
    var bytes = grantCharges[connection.key]?.bytes ?? 0
    if let audience, let charge = filterCharges[audience.index], charge.user === anonymousMeter {
      bytes += charge.bytes
    }
    edge.addressShares.set(.filters, of: connection, to: bytes)
  }

  /// Replaces an earlier charge for the same audience.
  func charge(_ audience: Audience, weight: Int, to connection: Connection) {
    release(audience)
    guard weight > Self.smallestAllowance else { return }
    filterCharges[audience.index] =
      charge(.filters, excess(ofFilters: weight, connection), holding: weight, to: connection).charge
  }

  fileprivate func heldBytes(of audience: Audience) -> Int { filterCharges[audience.index]?.heldBytes ?? 0 }

  func isCharged(_ audience: Audience) -> Bool { (filterCharges[audience.index]?.bytes ?? 0) > 0 }

  func release(_ audience: Audience) { release(.filters, filterCharges.removeValue(forKey: audience.index)) }

  // MARK: Grants

  /// Whether the budget for the user's filters covers that the grants of the connection grow to this weight.
  func covers(grants weight: Int, of connection: Connection) -> Bool {
    let more = excess(ofFilters: weight, connection) - (grantCharges[connection.key]?.bytes ?? 0)
    return more <= 0 || covers(more, of: connection)
  }

  /// Replaces the earlier charge for the grants of the connection.
  func charge(grants weight: Int, to connection: Connection) {
    release(.filters, grantCharges.removeValue(forKey: connection.key))
    defer { countFilters(of: connection, in: connection.ownAudience ?? connection.sharedAudience) }
    guard weight > Self.smallestAllowance else { return }
    grantCharges[connection.key] =
      charge(.filters, excess(ofFilters: weight, connection), holding: weight, to: connection).charge
  }

  // MARK: Input and output

  /// Call this after a protocol has handled input.
  @inline(__always) func countInput(of connection: Connection) {
    if connection.heldInput > Self.smallestAllowance { count(connection) } else { recount(connection) }
  }

  /// Counts what the node holds for a client. Call it when that may have grown, and cannot be sent at once.
  ///
  /// Count shared output only once a second. Before the others have got the same message, the first client would seem to
  /// hold all of it.
  func count(_ connection: Connection, withSharedOutput: Bool = false) {
    release(.output, outputCharges.removeValue(forKey: connection.key))
    defer {
      if connection.countsForAddress {
        edge.addressShares.set(.output, of: connection, to: outputCharges[connection.key]?.bytes ?? 0)
      }
    }
    guard !connection.isClosed, !connection.traits.contains(.isOfNode) else { return }
    let input = connection.heldInput + sockets.heldBytes(of: connection.socket)
    let output = connection.heldBytes + (withSharedOutput ? connection.partOfSharedOutput : 0)
    guard max(input, output) > Self.smallestAllowance else { return }
    let isCarried = connection.socket.isCarried
    // One read can bring a complete message and the next ones, which wait until the first is handled. An honest client
    // cannot avoid that, so its allowance grows by these bytes, unless it has no permission at all. They still count
    // for the node's total.
    let unavoidable = connection.mustSignIn ? 0 : connection.unseenBytes
    let bytes =
      excess(input, over: unavoidable + (isCarried ? Self.streamInputAllowance : Self.inputAllowance))
      + excess(output, over: isCarried ? Self.streamOutputAllowance : Self.outputAllowance)
    let (charge, total) = charge(.output, bytes, holding: input + output, to: connection)
    outputCharges[connection.key] = charge
    let budget = budget(isServer: charge.isOfServer)
    if total > budget, !isOverdrawn(connection) { overdrawn.append((charge.user, budget)) }
  }

  /// Whether the client may hold a large page that cannot be dropped. Refusing it now gives the client an error, whereas
  /// an exceeded budget closes connections without one.
  ///
  /// Such pages get only half of the budget, because they grow when they are rendered. A user whose other connections
  /// hold nothing gets its page even if its budget is smaller.
  func hasRoom(forPage bytes: Int, of connection: Connection) -> Bool {
    guard isServer(connection) || heldByNode + bytes <= settings.clientMemory else { return false }
    let held = change(.output, of: meter(of: connection), by: 0)
    let own = outputCharges[connection.key]?.bytes ?? 0
    return held == own || held + bytes <= budget(of: connection) / 2
  }

  /// Whether the client's user has exceeded its budget for input and output in this turn.
  func isOverdrawn(_ connection: Connection) -> Bool { overdrawn.contains { $0.user === meter(of: connection) } }

  /// Call this when what the node holds for a client may have shrunk.
  @inline(__always) func recount(_ connection: Connection) {
    if connection.extras?.reserved?.bytes == 0 { connection.changeExtras { $0.reserved = nil } }
    if !outputCharges.isEmpty, outputCharges[connection.key] != nil { count(connection) }
  }

  /// Closes connections of the users that exceed their budgets, beginning with those that have accepted nothing for the
  /// longest time.
  func disconnectOverdrawn() {
    guard !overdrawn.isEmpty else { return }
    for (user, budget) in exchange(&overdrawn, with: []) where user !== anonymousMeter || !edge.isAccessEnforced {
      let charges = outputCharges.filter { $0.value.user === user && $0.value.bytes > 0 }.sorted {
        $0.value.number < $1.value.number
      }
      // One large message can exceed a small budget, and its subscriber must still get it. So the connection that was
      // counted last stays. But if that connection holds more than both the budget and the largest response, it is the
      // cause, and only it is closed. Closing continues until 12.5 % of the budget is free, or the next turn would sort
      // all charges again.
      let isOneResponse = charges.last.map { $0.value.bytes <= max(budget, Self.largestResponse) } ?? false
      for (key, _) in isOneResponse ? charges.dropLast() : charges.suffix(1)
      where change(.output, of: user, by: 0) > budget / 8 * 7 {
        if let connection = connections[key] { disconnect(connection) }
      }
    }
  }

  /// Closes anonymous clients while they exceed their budgets.
  func trimAnonymous() {
    let shares: AddressShares = edge.addressShares
    var hasTooManyFilters: Bool { change(.filters, of: anonymousMeter, by: 0) > settings.userMemory }
    if shares.count(.filters) > 0, hasTooManyFilters { edge.reading.removeAbandonedAudiences() }
    shares.makeRoom(
      .filters, while: { hasTooManyFilters },
      closed: { if let left = $0 { edge.reading.removeIfAbandoned(left.index) } })
    // One large message can exceed a small budget, and its subscriber must still get it.
    var isOneResponse: Bool { shares.count(.output) == 1 && shares.largest(.output) <= Self.largestResponse }
    shares.makeRoom(
      .output, while: { change(.output, of: anonymousMeter, by: 0) > budget(isServer: false) && !isOneResponse })
  }

  func disconnect(_ connection: Connection) {
    counters.writeTimeouts += 1
    connection.noteDisconnect(.memoryLimit)
    edge.close(connection, discardsOutput: true)
  }
}

extension Connection {
  func makeReservation(of bytes: Int) -> Reservation {
    let total = extras?.reserved ?? Reservation.Total()
    changeExtras { $0.reserved = total }
    let reservation = Reservation(bytes, in: total)
    countMemory()
    return reservation
  }

  fileprivate var heldInput: Int { keptBytes + undecodedBytes }

  /// All memory that the node is known to hold for this client.
  var knownMemory: Int {
    let filters = (audience ?? reader?.audience).map { edge.memory.heldBytes(of: $0) / max(1, $0.members.count) } ?? 0
    return heldInput + edge.sockets.heldBytes(of: socket) + heldBytes + partOfSharedOutput + filters
      + edge.socketMemory.bytes(of: self)
  }

  /// This client's part of the output that it shares with others. If 100 clients have not accepted the same megabyte,
  /// each counts 10 kB. A client that alone keeps it in memory counts all of it.
  fileprivate var partOfSharedOutput: Int {
    output.sharedSegments.reduce(0) { sum, segment in
      switch segment.owner {
      case .arena(let format, let index):
        let chunk = edge.fanout[format].arena.chunks[index]
        // One of the references is usually that of the audience.
        return sum + chunk.capacity / max(1, chunk.references - 1)
      case .body(let body): return sum + body.bytes.count / body.receivers
      case .own: return sum
      }
    }
  }

  /// The memory that the node holds for this client alone until the client accepts more.
  fileprivate var heldBytes: Int {
    output.ownBytes + (extras?.reserved?.bytes ?? 0) + waitingBytes + waitingWorkBytes
      + (reader.map { $0.heldBytes + ($0.poll?.collected?.events.count ?? 0) } ?? 0)
  }
}
