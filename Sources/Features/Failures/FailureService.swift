internal import Access
public import Core
public import EdgeKit
internal import ShardAPI

public struct FailurePlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let service = registry.add(FailureService(registry))
    registry.receive[FailureService.owner] = service.receive
    registry.reports.append(service.report)
  }
}

/// Writes to the dead-letter queue. Its callers limit how many writes they have in flight.
public final class FailureService {
  public typealias Completion = (Result<Void, Problem>) -> Void

  fileprivate static let owner = Ticket.Owner.feature(FeatureTag(25))

  private unowned let edge: EdgeContext
  private let authority: any NodeAuthority
  /// By the number of the ticket.
  private var waiting: [UInt32: Completion] = [:]
  private var stored: (count: Int, at: Instant?) = (0, nil)

  init(_ registry: Registry) {
    edge = registry.edge
    authority = registry.actAsNode()
  }

  /// Stores a copy of a message. Only after a success may its receiver go on without it.
  ///
  /// A receiver that can dead-letter the same message again, for example after an election, passes a `key` that is the
  /// same each time. The copy is then stored only once.
  public func store(
    _ record: RecordView, _ failure: Failure, key: String? = nil, paidBy account: Account, then: @escaping Completion
  ) {
    guard failure.topic != Failure.topic else { return then(.success(())) }
    // A client is charged, because a user who may only subscribe could otherwise evict the copies of all others.
    do { try account.checkWriteLimit(at: edge.now) } catch { return then(.failure(error)) }
    let name = key.map { Bytes($0) } ?? randomKey()
    let copy = failure.copy(of: record, key: account.tier == .server ? name : account.storedKey(name))
    account.charge(messages: 0, bytes: copy.count, at: edge.now)
    publish(copy) { [self] result in
      if case .success = result { stored = (stored.count + 1, edge.now) }
      then(result)
    }
  }

  /// Reads a message that is to be stored or sent again. The caller has checked the client's permission.
  public func read(
    _ position: ClientPosition, of topic: Topic, for client: Client, then: @escaping (Result<Bytes, Problem>) -> Void
  ) {
    authority.readMessage(at: position, of: topic, for: client, then: then)
  }

  /// Removes a copy that `read` has found.
  public func remove(_ copy: RecordView, then: @escaping Completion) {
    guard let removal = MessageRemoval(offset: copy.offset, previous: copy.previous) else {
      preconditionFailure("a stored record follows its previous one")
    }
    let (topic, properties, key) = (Failure.topic.bytes, removal.encoded, randomKey())
    var marker = NewMessage(topic: topic.bytes, properties: properties.bytes, payload: RawSpan())
    marker.draft.flags = .noMessage
    var record = ByteBuffer()
    marker.encode(key: key.bytes, into: &record)
    publish(record.freeze(), then: then)
  }

  /// The router sends a record again if its answer is lost, so each needs a key.
  private func randomKey() -> Bytes { Bytes("failure \(edge.randomNumber())") }

  private func publish(_ record: Bytes, then: @escaping Completion) {
    let ticket = Ticket(Self.owner, edge.requestNumbers.next())
    waiting[ticket.number] = then
    authority.publish(encoded: record.bytes, isFromServer: true, expectedHead: nil, ticket)
    edge.requestImmediateTurn()
  }

  fileprivate func receive(_ reply: ShardReply) -> Bool {
    guard case .published(_, let results) = reply else { return false }
    for result in results {
      let then = waiting.removeValue(forKey: result.ticket.number)
      if case .refused(let error) = result.outcome { then?(.failure(Problem(error))) } else { then?(.success(())) }
    }
    return true
  }

  fileprivate func report(into report: inout PluginReport) {
    report.count(
      "tidings_messages_given_up_total",
      "Messages that webhooks and consumer groups have moved to the dead-letter queue.",
      stored.count)
    guard let time = stored.at, edge.now - time < PluginReport.noticeTime else { return }
    report.notices.append(
      "a webhook or a consumer group has moved messages to the dead-letter queue; see 'tidings dead-letters'")
  }
}
