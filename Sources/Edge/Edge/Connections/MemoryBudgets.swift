internal import Access
internal import Core
internal import EdgeKit
internal import Reading

/// Limits the memory that clients can make a node hold: for their filters, for input that they do not finish, and for output that they do not accept.
///
/// Each connection has an allowance, which most never exceed. What exceeds it counts against the budget of its user on this node. All clients
/// without a user share one budget.
///
/// ```
///   filters   counted for as long as their audience exists     budget used up: further subscriptions are refused
///   in, out   counted for as long as the client holds it up    budget used up: the most stalled connections are closed
/// ```
final class MemoryBudgets: EdgeService {
  private static let filterAllowance = 64 << 10
  /// This is enough for a subscriber that catches up.
  private static let outputAllowance = 512 << 10
  private static let inputAllowance = EdgeReactor.inputPortion
  /// A carried socket costs a client only a few bytes, so it gets less.
  private static let streamFilterAllowance = 32 << 10
  private static let streamOutputAllowance = 4 << 10
  private static let streamInputAllowance = 4 << 10

  /// The largest message, encoded as text.
  private static let largestResponse = RecordView.maximumLength

  private enum Kind { case filters, output }

  private struct Charge {
    let user: UserMeter
    let bytes: Int
    /// Later charges have higher numbers.
    let number: Int
  }

  unowned(unsafe) let edge: EdgeReactor
  /// By the index of the audience. The user who creates an audience pays for it, and others join for free.
  private var filterCharges: [Int: Charge] = [:]
  private var outputCharges: [SlotKey: Charge] = [:]
  private var lastNumber = 0
  /// The users whose output has exceeded their budget in this turn.
  private var overdrawn: [UserMeter] = []

  init(_ edge: EdgeReactor) { self.edge = edge }

  /// Changes what a user holds on all event loops, and returns the new number.
  @discardableResult private func change(_ kind: Kind, of user: UserMeter, by bytes: Int) -> Int {
    user.update { usage -> Int in
      if kind == .filters { usage.filterBytes += bytes } else { usage.outputBytes += bytes }
      return kind == .filters ? usage.filterBytes : usage.outputBytes
    }
  }

  private func makeCharge(_ bytes: Int, for connection: Connection) -> Charge {
    lastNumber += 1
    return Charge(user: connection.access.meter, bytes: bytes, number: lastNumber)
  }

  // MARK: Filters

  private func excess(ofFilters weight: Int, _ connection: Connection) -> Int {
    if connection.traits.contains(.isOfNode) { return 0 }
    return max(0, weight - (connection.socket.isCarried ? Self.streamFilterAllowance : Self.filterAllowance))
  }

  /// Returns why a connection may not go from the `current` filters to the `wanted` ones, or nil.
  func refusal(ofFilters wanted: FilterLoad, insteadOf current: FilterLoad = FilterLoad(), _ connection: Connection) -> Problem? {
    guard wanted.count <= settings.maximumFilters else {
      return Problem(.badRequest, "The subscriptions of a connection can have at most \(settings.maximumFilters) filters.")
    }
    guard wanted.weight - wanted.count * Filter.leastWeight <= RequestLimits.filterBytes else { return .tooManyFilters }
    let more = excess(ofFilters: wanted.weight, connection) - excess(ofFilters: current.weight, connection)
    guard more > 0 else { return nil }
    let user = connection.access.meter
    var missing = change(.filters, of: user, by: 0) + more - settings.userMemory
    // Abandoned audiences are removed as soon as their memory is needed.
    if missing > 0 {
      for (index, charge) in filterCharges where charge.user === user && fanout.audiences[index]?.isEmpty == true { missing -= charge.bytes }
    }
    guard missing > 0 else { return nil }
    return Problem(.tooManyRequests, "The filters of your connections have used up --user-memory. End other subscriptions, or use fewer filters.")
  }

  /// Whether the budget of the connection's user covers a new audience whose filters have this weight.
  func covers(filters weight: Int, of connection: Connection) -> Bool {
    let bytes = excess(ofFilters: weight, connection)
    return bytes == 0 || change(.filters, of: connection.access.meter, by: 0) + bytes <= settings.userMemory
  }

  /// Whether the user of an audience holds more filters than its budget covers.
  func isOverdrawn(by audience: Audience) -> Bool {
    filterCharges[audience.index].map { change(.filters, of: $0.user, by: 0) > settings.userMemory } ?? false
  }

  /// Replaces an earlier charge for the same audience.
  func charge(_ audience: Audience, weight: Int, to connection: Connection) {
    release(audience)
    let bytes = excess(ofFilters: weight, connection)
    guard bytes > 0 else { return }
    filterCharges[audience.index] = makeCharge(bytes, for: connection)
    change(.filters, of: connection.access.meter, by: bytes)
  }

  func isCharged(_ audience: Audience) -> Bool { filterCharges[audience.index] != nil }

  func release(_ audience: Audience) {
    if let charge = filterCharges.removeValue(forKey: audience.index) { change(.filters, of: charge.user, by: -charge.bytes) }
  }

  // MARK: Input and output

  private func excess(ofInput connection: Connection) -> Int {
    var bytes = connection.session.unfinishedBytes
    if connection.undecodedBytes > 0 {
      // Input that waits behind a complete message is at most one read, and a client that may do something cannot avoid it.
      bytes += connection.undecodedBytes - (connection.isStranger ? 0 : connection.unseenBytes)
    }
    return max(0, bytes - (connection.socket.isCarried ? Self.streamInputAllowance : Self.inputAllowance))
  }

  /// Call this after a protocol has handled input.
  @inline(__always) func countInput(of connection: Connection) {
    if excess(ofInput: connection) > 0 { count(connection) } else { recount(connection) }
  }

  /// Counts what the node holds for a client. Call it when that may have grown, and cannot be sent at once.
  func count(_ connection: Connection) {
    let allowance = connection.socket.isCarried ? Self.streamOutputAllowance : Self.outputAllowance
    let bytes =
      connection.isClosed || connection.traits.contains(.isOfNode) ? 0 : max(0, connection.heldBytes - allowance) + excess(ofInput: connection)
    if let old = outputCharges.removeValue(forKey: connection.key) { change(.output, of: old.user, by: -old.bytes) }
    guard bytes > 0 else { return }
    let charge = makeCharge(bytes, for: connection)
    outputCharges[connection.key] = charge
    guard change(.output, of: charge.user, by: bytes) > settings.userMemory else { return }
    if !overdrawn.contains(where: { $0 === charge.user }) { overdrawn.append(charge.user) }
  }

  /// Call this when what the node holds for a client may have shrunk.
  @inline(__always) func recount(_ connection: Connection) {
    if !outputCharges.isEmpty, outputCharges[connection.key] != nil { count(connection) }
  }

  /// Closes connections of the users that exceed their budgets, beginning with those that have accepted nothing for the longest time.
  func disconnectOverdrawn() {
    guard !overdrawn.isEmpty else { return }
    for user in exchange(&overdrawn, with: []) {
      let charges = outputCharges.filter { $0.value.user === user }.sorted { $0.value.number < $1.value.number }
      // One connection remains, so that one response can be larger than the budget. Freeing more than necessary makes the search rare.
      let isOneResponse = charges.last.map { $0.value.bytes <= max(settings.userMemory, Self.largestResponse) } ?? false
      for (key, _) in isOneResponse ? charges.dropLast() : charges.suffix(1) where change(.output, of: user, by: 0) > settings.userMemory / 8 * 7 {
        guard let connection = connections[key] else { continue }
        counters.writeTimeouts += 1
        connection.noteDisconnect(.memoryLimit)
        edge.close(connection, discardsOutput: true)
      }
    }
  }
}

extension Connection {
  /// The memory that the node holds for this client alone until the client accepts more.
  fileprivate var heldBytes: Int {
    output.ownBytes + status.heldBytes + waitingBytes + (reader.map { $0.heldBytes + ($0.poll?.collected?.events.count ?? 0) } ?? 0)
  }
}
