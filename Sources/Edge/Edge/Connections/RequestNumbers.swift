internal import Core
internal import Feeds

/// Numbers the requests of an event loop, so that a reply reaches the connection that sent the request, and never a later one in its slot.
///
/// A ticket has the connection's slot and the last 32 bits of the number. The number is complete again once the reply arrives, because no request
/// stays unanswered while four billion others are sent.
struct RequestNumbers {
  private(set) var last: UInt64 = 0

  mutating func next() -> UInt32 { reserve(1) }

  /// Reserves several numbers in a row, and returns the first one.
  mutating func reserve(_ count: Int) -> UInt32 {
    let first = UInt32(truncatingIfNeeded: last + 1)
    last += UInt64(count)
    return first
  }

  /// Whether the request was sent after the first `before` ones.
  func wasSent(_ number: UInt32, after before: UInt64) -> Bool {
    let age = UInt64(UInt32(truncatingIfNeeded: last) &- number)
    return age < last - before
  }
}

extension Queue {
  /// Finds a request in a queue that is in the order in which the requests were numbered. Most replies belong to the first one.
  @inline(__always) func index(ofRequest number: UInt32, _ numberOf: (Element) -> UInt32) -> Int? {
    guard !isEmpty else { return nil }
    let first = numberOf(self[0])
    // Requests that arrived together have consecutive numbers.
    let distance = Int(number &- first)
    if distance < count, numberOf(self[distance]) == number { return distance }
    let index = lowerBound { numberOf($0) &- first < number &- first }
    return index < count && numberOf(self[index]) == number ? index : nil
  }
}

extension EdgeReactor {
  /// Sends a request to a shard. The reply comes to the owner of the ticket.
  func ask(_ shard: ShardID, _ ticket: Ticket, _ operation: ShardRequest.Operation) {
    ask(shard, ShardRequest(edge: id, ticket: ticket, operation))
  }

  func ask(_ shard: ShardID, _ request: ShardRequest) {
    hasLateRequests = true
    shards.send(request, to: shard)
  }

  /// The ticket of a request that `connection` sends with this number.
  func ticket(_ number: UInt32, of connection: Connection) -> Ticket { Ticket(.connection(connection.key.index), number) }

  /// The connection that sent the request with this ticket, if it still exists.
  func connection(of ticket: Ticket) -> Connection? {
    guard let slot = ticket.owner.connectionSlot, let key = connections.key(at: slot), let connection = connections[key],
      requestNumbers.wasSent(ticket.number, after: connection.earlierRequests)
    else { return nil }
    return connection
  }

  /// Whether this connection is still open, and has sent the request with this ticket.
  @inline(__always) func isFor(_ connection: Connection, _ ticket: Ticket) -> Bool {
    ticket.owner.connectionSlot == connection.key.index && !connection.isClosed
      && requestNumbers.wasSent(ticket.number, after: connection.earlierRequests)
  }
}
