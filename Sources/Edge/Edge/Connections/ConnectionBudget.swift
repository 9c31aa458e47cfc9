/// The maximum number of connections of a node, over all its event loops.
///
/// A few more connections are held in reserve for health checks. An orchestrator would otherwise restart a node that is
/// only full.
struct ConnectionBudget {
  /// The number of reserved connections of all event loops together. Each is held only for the duration of one request.
  static let reserve = 64

  var limit: Int
  let host: any EdgeHost

  enum Pool {
    case regular, reserve

    var count: ClientCount { self == .regular ? .connections : .reservedConnections }
  }

  var isFull: Bool { host.changeClientCount(Pool.regular.count, by: 0) >= limit }

  /// Returns nil if no connection is available.
  func acquire(mayUseReserve: Bool) -> Pool? {
    if take(.regular, upTo: limit) { return .regular }
    return mayUseReserve && take(.reserve, upTo: Self.reserve) ? .reserve : nil
  }

  /// Takes a regular connection, even if the node is full.
  func acquireBeyondLimit() { _ = host.changeClientCount(Pool.regular.count, by: 1) }

  private func take(_ pool: Pool, upTo limit: Int) -> Bool {
    if host.changeClientCount(pool.count, by: 1) <= limit { return true }
    release(pool)
    return false
  }

  func release(_ pool: Pool) { _ = host.changeClientCount(pool.count, by: -1) }
}
