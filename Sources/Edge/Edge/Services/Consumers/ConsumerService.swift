internal import Consumers
internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Reading

/// A request about consumers, or other things of clients, that a client waits for, and its completion handler.
final class PendingConsumerRequest {
  enum Handler {
    case consumer((EdgeReactor, Connection, Result<[Consumer], ShardError>) -> Void)
    case owned(limit: Int, (Connection, Result<OwnedPage, ShardError>) -> Void)
    case backup((Connection, Result<ReadReply.Page, ShardError>) -> Void)
  }

  let sequence: UInt32
  let handler: Handler
  /// The number of shards that have answered an `OwnedOperation`, and their merged replies.
  var replies = 0
  var page = OwnedPage()

  init(sequence: UInt32, _ handler: Handler) {
    self.sequence = sequence
    self.handler = handler
  }
}

/// Durable consumers: creates them, and acknowledges what their clients have received.
final class ConsumerService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  /// Connections whose consumers are acknowledged automatically as messages are sent.
  private var consumerConnections: [SlotKey] = []

  init(_ edge: EdgeReactor) { self.edge = edge }

  /// A consumer is stored in the shard that its name selects, whatever topics it reads.
  func shard(ofConsumer name: String) -> ShardID {
    Bytes(name).withUnsafeBytes { ShardID(storing: $0, among: settings.shardCount) }
  }

  /// Sends a request to the shard of the consumer with this stored name, and calls `then` with the result.
  func request(
    _ operation: ConsumerOperation, named name: String, _ connection: Connection,
    then: @escaping (EdgeReactor, Connection, Result<[Consumer], ShardError>) -> Void
  ) {
    ask(shard(ofConsumer: name), beginWaiting(connection, .consumer(then)), .consumer(operation))
  }

  /// Sends a request to all shards, and calls `then` with the merged result or the first error.
  func request(_ operation: OwnedOperation, _ connection: Connection, then: @escaping (Connection, Result<OwnedPage, ShardError>) -> Void) {
    let limit = if case .list(_, _, let limit) = operation { limit } else { 0 }
    let ticket = beginWaiting(connection, .owned(limit: limit, then))
    for shard in 0..<settings.shardCount { ask(ShardID(shard), ticket, .owned(operation)) }
  }

  /// Reads a page for a backup. It bypasses the cache, and the client's grants for topics.
  func request(
    _ read: ReadRequest, from shard: ShardID, _ connection: Connection, then: @escaping (Connection, Result<ReadReply.Page, ShardError>) -> Void
  ) {
    ask(shard, beginWaiting(connection, .backup(then)), .read(read))
  }

  /// Returns false if the reply is not for a backup.
  func handle(_ reply: ReadReply, _ connection: Connection) -> Bool {
    guard let call = connection.pendingConsumerRequest, call.sequence == reply.ticket.number, case .backup(let then) = call.handler else {
      return false
    }
    endWaiting(connection) { then(connection, reply.result) }
    return true
  }

  private func beginWaiting(_ connection: Connection, _ handler: PendingConsumerRequest.Handler) -> Ticket {
    let sequence = edge.requestNumbers.next()
    connection.pendingConsumerRequest = PendingConsumerRequest(sequence: sequence, handler)
    connection.notify(.waiting(true))
    return edge.ticket(sequence, of: connection)
  }

  private func endWaiting(_ connection: Connection, _ complete: () -> Void) {
    connection.pendingConsumerRequest = nil
    connection.notify(.waiting(false))
    complete()
    if !connection.isClosed { edge.resumeReading(connection) }
  }

  func handle(_ reply: ConsumerReply) {
    guard let connection = edge.connection(of: reply.ticket) else { return }
    guard let call = connection.pendingConsumerRequest, call.sequence == reply.ticket.number, case .consumer(let then) = call.handler else {
      _ = connection.client.answered(.answer(reply), connection)
      return
    }
    endWaiting(connection) { then(edge, connection, reply.result.map { [$0] }) }
  }

  func handle(_ reply: OwnedReply) {
    guard let connection = edge.connection(of: reply.ticket), let call = connection.pendingConsumerRequest, call.sequence == reply.ticket.number,
      case .owned(let limit, let then) = call.handler
    else { return }
    if case .success(let page) = reply.result {
      call.page.merge(page, limit: limit)
      call.replies += 1
      if call.replies < settings.shardCount { return }
    }
    endWaiting(connection) { then(connection, reply.result.map { _ in call.page }) }
  }

  // MARK: Reading as a consumer

  /// Finds the client's own consumer with this name, or creates it with the start that `parameters` specify.
  func open(
    _ name: String, _ parameters: ReadParameters, _ connection: Connection,
    then: @escaping (EdgeReactor, Connection, Result<(consumer: Consumer, isNew: Bool), ConsumerOpenError>) -> Void
  ) {
    if let problem = connection.sharingProblem { return then(edge, connection, .failure(.forbidden(problem))) }
    let name = connection.owner.qualify(name)
    request(.show(name: name), named: name, connection) { edge, connection, result in
      switch result {
      case .success(let consumers):
        guard let consumer = consumers.first else { return then(edge, connection, .failure(.rejected(.noSuchConsumer))) }
        if let problem = edge.reading.refusal(of: consumer.filters, connection) { return then(edge, connection, .failure(.forbidden(problem))) }
        if !parameters.filters.isEmpty, Set(parameters.filters) != Set(consumer.filters) {
          return then(edge, connection, .failure(.rejected(.consumerDiffers)))
        }
        then(edge, connection, .success((consumer, false)))
      case .failure(.noSuchConsumer):
        guard !parameters.filters.isEmpty else { return then(edge, connection, .failure(.missingTopics)) }
        switch parameters.start {
        case .last, .current, .remainingValues: return then(edge, connection, .failure(.unsupportedStart))
        default: break
        }
        guard parameters.filters.count <= Consumer.maximumFilters else {
          let reason = "a consumer can have at most \(Consumer.maximumFilters) filters; use wildcards or several consumers"
          return then(edge, connection, .failure(.rejected(.invalid(reason))))
        }
        edge.consumers.create(name, parameters, connection, then: then)
      case .failure(let refusal):
        then(edge, connection, .failure(.rejected(refusal)))
      }
    }
  }

  func create(
    _ name: String, _ parameters: ReadParameters, _ connection: Connection,
    then: @escaping (EdgeReactor, Connection, Result<(consumer: Consumer, isNew: Bool), ConsumerOpenError>) -> Void
  ) {
    connection.notify(.waiting(true))
    let reader = Reader(
      goal: .resolveStart { edge, connection, located in
        let cursor: Cursor
        switch located {
        case .failure(let refusal): return then(edge, connection, .failure(.rejected(refusal)))
        case .success(let found): cursor = found
        }
        let operation = ConsumerOperation.open(name: name, filters: parameters.filters, cursor: cursor)
        edge.consumers.request(operation, named: name, connection) { edge, connection, result in
          switch result {
          case .success(let consumers):
            guard let consumer = consumers.first else { return then(edge, connection, .failure(.rejected(.noSuchConsumer))) }
            // The rules or the client's token may have changed since its request.
            if let problem = edge.reading.refusal(of: consumer.filters, connection) { return then(edge, connection, .failure(.forbidden(problem))) }
            then(edge, connection, .success((consumer, true)))
          case .failure(let refusal): then(edge, connection, .failure(.rejected(refusal)))
          }
        }
      }, cursors: [edge.reading.makeCursor(for: ReadQuery(filters: parameters.filters, start: parameters.start))])
    edge.reading.start(reader, on: connection, format: .individual)
  }

  func bind(_ consumer: ConsumerBinding, to connection: Connection) {
    connection.consumer = consumer
    if consumer.acknowledgesAutomatically { scheduleAcknowledgements(for: connection) }
  }

  func isFromThisCluster(_ cursor: Cursor) -> Bool {
    cursor.cluster == settings.cluster && cursor.positions.allSatisfy { $0.shard.index < settings.shardCount }
  }

  func scheduleAcknowledgements(for connection: Connection) {
    if !consumerConnections.contains(connection.key) { consumerConnections.append(connection.key) }
  }

  func unbind(from connection: Connection) -> ConsumerBinding? {
    defer { connection.consumer = nil }
    return connection.consumer
  }

  /// Runs once a second. Messages that have been written to their sockets count as acknowledged.
  func acknowledgeAll() {
    consumerConnections.removeAll { key in
      guard let connection = connections[key], connection.audience != nil else { return true }
      return !acknowledgeWritten(connection)
    }
  }

  /// Acknowledges what was sent to a connection, for the consumers that it reads as. Returns false if there are none.
  @discardableResult func acknowledgeWritten(_ connection: Connection) -> Bool {
    guard let audience = connection.audience else { return false }
    var subscriptions = connection.subscriptions?.stored ?? []
    guard connection.consumer != nil || subscriptions.contains(where: { $0.consumer?.acknowledgesAutomatically == true }) else { return false }
    // Output that still waits for the socket has not been sent.
    guard connection.output.isEmpty else { return true }
    let member = audience.members[connection.memberIndex]
    let offsets =
      audience.stream.isEmpty || member.position == audience.stream.end ? fanout.cursor(of: audience) : audience.stream.cursor(at: member.position)
    acknowledge(&connection.consumer, audience.shards, offsets)
    for index in subscriptions.indices where subscriptions[index].consumer?.acknowledgesAutomatically == true {
      let shards = subscriptions[index].shardCursors.map(\.shard)
      acknowledge(&subscriptions[index].consumer, shards, shards.map { offsets[Int(audience.shardIndices[$0.index])] })
    }
    if !subscriptions.isEmpty { connection.subscriptions?.stored = subscriptions }
    return true
  }

  func acknowledge(_ consumer: inout ConsumerBinding?, _ shards: [ShardID], _ offsets: [Offset]) {
    guard let name = consumer?.name else { return }
    let cursor = Cursor(cluster: settings.cluster, positions: shards.indices.map { Position(shards[$0], offsets[$0]) })
    if consumer?.acknowledged != cursor {
      consumer?.acknowledged = cursor
      acknowledge(name, cursor)
    }
  }

  /// Acknowledges the messages of a response, for a consumer that is acknowledged automatically.
  func acknowledge(_ reader: Reader, _ shards: [ShardID], _ offsets: [Offset]) {
    guard let consumer = reader.consumer, consumer.acknowledgesAutomatically else { return }
    acknowledge(consumer.name, Cursor(cluster: settings.cluster, positions: shards.indices.map { Position(shards[$0], offsets[$0]) }))
  }

  func acknowledge(_ name: String, _ cursor: Cursor, _ ticket: Ticket = Ticket.none) {
    ask(shard(ofConsumer: name), ticket, .consumer(.acknowledge(name: name, cursor: cursor, reset: false)))
  }
}

extension ConsumerBinding {
  init(_ parameters: ReadParameters, _ consumer: Consumer) {
    self.init(name: consumer.name, acknowledgesAutomatically: parameters.acknowledgesAutomatically, acknowledged: consumer.cursor)
  }
}

/// Why a client cannot read as a consumer.
enum ConsumerOpenError: Error {
  case rejected(ShardError)
  /// The client may not read the consumer's topics.
  case forbidden(Problem)
  /// The consumer does not exist, and the request does not contain the topics to create it with.
  case missingTopics
  /// The consumer does not exist, and the requested start is not supported for a new one.
  case unsupportedStart
}

extension Problem {
  init(_ error: ConsumerOpenError) {
    switch error {
    case .rejected(let error): self.init(error)
    case .forbidden(let problem): self = problem
    case .missingTopics: self.init(.notFound, "There is no consumer with this name. To create it, add topic=FILTER.")
    case .unsupportedStart:
      self.init(.badRequest, "A new consumer can start at since=… or at a cursor, but not with last or retained.")
    }
  }
}
