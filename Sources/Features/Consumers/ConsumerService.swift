public import Core
public import EdgeKit
public import Reading
public import ShardAPI

public struct ConsumerPlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let service = registry.add(ConsumerService(registry.edge))
    registry.storeCursor = { name, cursor, account in
      service.edge.ask(
        service.shard(of: name), .none, .consumer(.acknowledge(name: name, cursor: cursor, reset: false)),
        paidBy: account
      )
    }
  }
}

/// Finds and creates durable consumers for the clients of one event loop.
public final class ConsumerService {
  public typealias Opened = Result<(consumer: Consumer, isNew: Bool), Problem>

  fileprivate unowned let edge: EdgeContext

  init(_ edge: EdgeContext) { self.edge = edge }

  /// A consumer is stored in the shard that its name selects, whatever topics it reads.
  fileprivate func shard(of name: String) -> ShardID { edge.shardMap.shard(storing: Bytes(name)) }

  /// Sends a request about the consumer with this stored name. The edge checks its owner, but only the answer shows
  /// its filters.
  public func request(
    _ operation: ConsumerOperation, named name: String, _ client: Client,
    then: @escaping (Result<Consumer, Problem>) -> Void
  ) {
    client.ask(shard(of: name), .consumer(operation), explaining: Problem.init(ofConsumer:), then: then)
  }

  /// The cursor that a consumer stores for this acknowledgement. Nil if the cursor belongs to an unrelated cluster.
  public func storable(_ acknowledged: ClientCursor) -> Cursor? {
    let cursor = edge.translate(acknowledged, for: [])
    return cursor.cluster == edge.settings.cluster ? cursor.checked(against: edge.newestMap) : nil
  }

  /// Finds the client's own consumer with this name, or creates it from the query.
  public func open(_ name: String, _ query: ReadQuery, _ client: Client, then: @escaping (Opened) -> Void) {
    // The rules can make everybody an administrator, but only a user has consumers of its own.
    do { try client.requireUser(ConsumerOperation.wording.notUser) } catch { return then(.failure(error)) }
    client.noteOwnership(of: "a consumer")
    let name = client.owner.qualify(name)
    request(.show(name: name), named: name, client) { [self] result in
      switch result {
      case .success(let consumer):
        let differs = !query.filters.isEmpty && Set(query.filters) != Set(consumer.filters)
        do throws(Problem) { try client.requireAccess(to: consumer.filters) } catch { return then(.failure(error)) }
        then(differs ? .failure(Problem(ofConsumer: .consumerDiffers)) : .success((consumer, false)))
      case .failure(let problem) where problem.cause == .noSuchConsumer: create(name, query, client, then: then)
      case .failure(let problem): then(.failure(problem))
      }
    }
  }

  private func create(_ name: String, _ query: ReadQuery, _ client: Client, then: @escaping (Opened) -> Void) {
    do { try Self.check(new: query) } catch { return then(.failure(error)) }
    client.findStart(of: query) { [self] start in
      switch start {
      case .failure(let problem): then(.failure(problem))
      case .success(let start):
        let open = ConsumerOperation.open(name: name, filters: query.filters, cursor: start.cursor)
        request(open, named: name, client) { result in
          // The rules or the client's token may have changed since its request.
          then(
            result.flatMap { consumer in
              do throws(Problem) { try client.requireAccess(to: consumer.filters) } catch { return .failure(error) }
              return .success((consumer, true))
            })
        }
      }
    }
  }

  private static func check(new query: ReadQuery) throws(Problem) {
    if query.filters.isEmpty {
      throw Problem(
        .notFound, "There is no consumer with this name. To create it, add topic=FILTER.", cause: .noSuchConsumer)
    }
    let hasOwnStart =
      switch query.start {
      case .last, .current: true
      case .resume(let cursor): cursor.isAmongValues
      case .latest, .earliest, .time: false
      }
    if hasOwnStart {
      throw Problem(.badRequest, "A new consumer can start at since=… or at a cursor, but not with last or retained.")
    }
    if query.filters.count > Consumer.maximumFilters {
      throw Problem(
        .invalid("a consumer can have at most \(Consumer.maximumFilters) filters; use wildcards or several consumers"))
    }
  }
}

extension Consumer {
  /// How a client continues as this consumer.
  public var query: ReadQuery { ReadQuery(filters: filters, start: .cursor(cursor)) }

  public func storedCursor(acknowledgingAutomatically: Bool) -> StoredCursor {
    StoredCursor(name: name, acknowledgesAutomatically: acknowledgingAutomatically, acknowledged: cursor.withoutNotes)
  }
}

extension Problem {
  public init(ofConsumer error: ShardError) {
    switch error {
    case .noSuchConsumer: self.init(.notFound, "There is no consumer with this name.", cause: error)
    case .consumerDiffers:
      self.init(
        .conflict, "A consumer with this name reads other topics. Delete it first, or use another name.", cause: error)
    case .quotaExceeded:
      let detail =
        "The quota for consumers is used up. A user can have 10 % of a shard's \(ConsumerTable.maximumCount) consumers or of their"
        + " memory, and 0.1 % once 75 % is in use. Delete consumers that you no longer need."
      self.init(.forbidden, detail, cause: error)
    default: self.init(error)
    }
  }
}
