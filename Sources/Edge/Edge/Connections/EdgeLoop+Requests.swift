internal import Access
public import Core
public import EdgeKit
internal import Security
public import ShardAPI

/// A request of one client to a shard.
struct Question {
  let number: UInt32
  /// Whether it only reads messages, and so is useless without its client.
  let isRead: Bool
  let then: (ShardReply) -> Void
}

extension Connection {
  func ask(_ shard: ShardID, _ operation: ShardRequest.Operation, then: @escaping (Result<ShardReply, Problem>) -> Void)
  {
    do { try requireAccess(for: operation) } catch { return then(.failure(error)) }
    // An administrator must be able to revoke a user, even if the administrator has used up its own limit `writes`.
    if access.hasWriteLimit, operation.featureValue?.effect == .writes, !isAdministrator {
      do { try checkWriteLimit() } catch { return then(.failure(recorded(error))) }
    }
    send(operation, to: shard) { [unowned self] reply in
      // Like a publish, a request to a feature has had its effect by now. An administrator who has revoked its own
      // tokens must not be told that this was refused.
      if case .feature = operation { return then(.success(reply)) }
      // The rules may have changed meanwhile.
      do throws(Problem) { try requireAccess(for: operation) } catch { return then(.failure(error)) }
      then(.success(reply))
    }
  }

  /// Sends a request and charges the user for it. The caller checks permissions and limits.
  func send(_ operation: ShardRequest.Operation, to shard: ShardID, then: @escaping (ShardReply) -> Void) {
    let isRead =
      switch operation {
      case .read, .history: true
      default: false
      }
    let question = Question(number: edge.requestNumbers.next(), isRead: isRead, then: then)
    changeExtras { $0.questions.append(question) }
    if case .read = operation { edge.counters.reads += 1 }
    account.charge(for: operation, at: edge.now)
    let ticket = edge.ticket(question.number, of: self)
    edge.send(ShardRequest(edge: edge.id, ticket: ticket, account: account.id, operation), to: shard)
  }

  private func requireAccess(for operation: ShardRequest.Operation) throws(Problem) {
    switch operation {
    case .history(let request): try requireAccess(to: [Filter(request.topic)])
    case .owned: try require(.admin)
    case .feature: try require(operation.featureValue?.requiredAccess ?? .node)
    case .publish, .unstored, .read, .interest, .awaitsEndOfEpoch, .withdrawal:
      throw Problem(.internalError, "A protocol must use 'publish', 'subscribe' or 'read' for this.")
    }
  }

  /// Returns false if the connection has no question with this number.
  ///
  /// Handling an answer can take much longer than asking for it, so answers share the time limit of the client's input.
  @discardableResult func answer(_ number: UInt32, with reply: ShardReply) -> Bool {
    guard let index = extras?.questions.index(ofRequest: number, { $0.number }) else { return false }
    var question: Question?
    changeExtras { question = $0.questions.remove(at: index) }
    guard let then = question?.then else { return false }
    if edge.turns.admits(self) {
      edge.measured { then(reply) }
    } else {
      postpone(holding: reply.recordBytes) { then(reply) }
    }
    return true
  }

  func runInTurn(_ work: @escaping () -> Void) {
    if edge.turns.admits(self) { return edge.measured(work) }
    let publishing = edge.publishing
    // The admission moves to the next step instead of being copied, so a request in several steps cannot publish more
    // messages.
    let admitted = publishing.admitted?.connection == key ? publishing.admitted.take() : nil
    postpone(holding: 0) { [unowned self] in
      if let admitted, keepsAdmission(admitted.number) { publishing.admitted = admitted }
      work()
      publishing.admitted = nil
    }
  }

  private func postpone(holding bytes: Int, _ work: @escaping () -> Void) {
    changeExtras { $0.waitingWork.append((bytes, work)) }
    edge.turns.add(self)
    // Counting the memory visits every subscription of a client that is behind. Each subscription can get an answer in
    // the same turn, so count only after answers that hold records.
    if bytes > 0 { edge.memory.count(self) }
  }

  var waitingWorkBytes: Int { extras?.waitingWork.reduce(0) { $0 + $1.bytes } ?? 0 }
}

extension ShardReply {
  fileprivate var recordBytes: Int {
    switch self {
    case .read(let read): (try? read.result.get().byteCount) ?? 0
    case .history(let history): (try? history.result.get())?.reduce(0) { $0 + $1.count } ?? 0
    default: 0
    }
  }
}

extension EdgeLoop {
  public func ask(_ shard: ShardID, _ ticket: Ticket, _ operation: ShardRequest.Operation, paidBy account: Account) {
    let request = ShardRequest(edge: id, ticket: ticket, account: account.id, operation)
    precondition(request.feature != nil, "reading and publishing need a client, or the authority of the node")
    account.charge(for: operation, at: now)
    send(request, to: shard)
  }

  /// Sends a request without checking permissions or limits. The reply goes to the owner of the ticket.
  func send(_ request: ShardRequest, to shard: ShardID) {
    hasLateRequests = true
    shards.send(request, to: shard)
  }

  /// Whether a subscriber has left since the last call.
  public func takeDeparture() -> Bool { exchange(&reading.hasReaderLeft, with: false) }

  /// Returns true if all clients have left that waited for the read with this ticket. It then needs no reply.
  public func abandonRead(_ ticket: Ticket) -> Bool {
    func hasLeft(_ ticket: Ticket) -> Bool { connection(of: ticket)?.acceptsProtocol != true }
    guard ticket.owner.connectionSlot != nil, hasLeft(ticket),
      reading.sharedReads.tickets(waitingFor: ticket).allSatisfy(hasLeft)
    else { return false }
    reading.sharedReads.forget(ticket)
    return true
  }

  /// The ticket of a request that `connection` sends with this number.
  func ticket(_ number: UInt32, of connection: Connection) -> Ticket {
    Ticket(.connection(connection.key.index), number)
  }

  /// The connection that sent the request with this ticket, if it still exists.
  func connection(of ticket: Ticket) -> Connection? {
    guard let slot = ticket.owner.connectionSlot, let key = connections.key(at: slot),
      let connection = connections[key], requestNumbers.wasSent(ticket.number, after: connection.earlierRequests)
    else { return nil }
    return connection
  }

  /// Whether this connection is still open, and has sent the request with this ticket.
  @inline(__always) func isFor(_ connection: Connection, _ ticket: Ticket) -> Bool {
    ticket.owner.connectionSlot == connection.key.index && !connection.isClosed
      && requestNumbers.wasSent(ticket.number, after: connection.earlierRequests)
  }
}
