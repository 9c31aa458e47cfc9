internal import Access
internal import Core
internal import EdgeKit
internal import Security
internal import ShardAPI

/// This is a separate object, and not the event loop itself, so that a plug-in cannot get it by casting its `EdgeContext`.
final class Authority: NodeAuthority {
  private unowned let edge: EdgeLoop

  init(_ edge: EdgeLoop) { self.edge = edge }

  func publishEvent(_ type: String, on topic: String, _ json: Bytes, isStored: Bool) {
    publishEvent(type, on: topic, json, isStored: isStored, owner: .implicit, paidBy: .node)
  }

  /// The event counts for the limits of `account`, but they do not refuse it. The limit of `owner` on the topic can.
  func publishEvent(
    _ type: String, on topic: String, _ json: Bytes, isStored: Bool, owner: Owner, paidBy account: Account
  ) {
    guard !edge.settings.isForming else { return }
    let topic = Bytes(topic)
    let type = Bytes(type)
    let contentType = Bytes("application/json")
    var message = NewMessage(topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, payload: json.bytes)
    message.draft.flags = isStored ? [.text, .json] : [.text, .json, .unstored]
    guard isStored else { return edge.sendUnstored(message, .none, paidBy: nil) }
    account.charge(messages: 0, bytes: message.lengthWithoutKey, at: edge.now)
    edge.publishing.enqueue(&message, owner: owner, chargedTo: owner, isServer: true, .none)
  }

  func publish(encoded record: RawSpan, isFromServer: Bool, expectedHead: Offset?, _ ticket: Ticket) {
    record.withUnsafeBytes { record in
      precondition(RecordView.draftLength(record) == record.count, "this is not one record")
      assert(
        !RecordView(trusting: record.baseAddress!).key.isEmpty, "without a key, a retry would be stored again")
      edge.publishing.enqueue(
        encoded: record, isFromServer: isFromServer, expectedHead: expectedHead, ticket)
    }
  }

  func readCurrentValue(of topic: Topic, _ ticket: Ticket) {
    let read = ReadRequest(filters: [Filter(topic)], start: .current, maximumBytes: 1)
    edge.send(ShardRequest(edge: edge.id, ticket: ticket, .read(read)), to: edge.shardMap.shard(of: topic.bytes))
  }

  func publish(marker: inout NewMessage, for client: Client, requiring permission: Permissions.Action) throws(Problem) {
    precondition(marker.draft.flags.contains(.noMessage) && marker.payload.isEmpty, "a marker has no message")
    // A request can wait for a long time before it closes its topic, so many of them could overdraw the limit together.
    if marker.draft.flags.contains(.close), !marker.isSmallRelease { return try client.publish(&marker) }
    try client.connection.check(&marker, requiring: permission)
    try client.connection.enqueueAndCharge(&marker, messages: permission == .subscribe ? 0 : 1)
  }

  func announceInterruption(of topic: Topic, by client: Client, timeToLiveMilliseconds: UInt32) {
    let topic = topic.bytes
    let type = Bytes(EventType.interrupted.description)
    var message = NewMessage(topic: topic.bytes, type: type.bytes, payload: RawSpan())
    message.draft.flags = .text
    message.draft.timeToLiveMilliseconds = timeToLiveMilliseconds
    message.draft.sender = client.access.sender(on: topic)
    do { try client.connection.enqueueAndCharge(&message, messages: 0) } catch {
      assertionFailure("only a message that needs storage is refused here")
    }
  }

  func markGap(for filter: Filter, in shard: ShardID, by client: Client) -> UInt32 {
    let number = edge.requestNumbers.next()
    markGap(for: filter, in: shard, edge.ticket(number, of: client.connection))
    return number
  }

  func markGap(for filter: Filter, in shard: ShardID, _ ticket: Ticket) {
    edge.publishing.enqueue(gapMark: filter, in: shard, ticket)
  }

  func attribute(_ message: inout NewMessage, to owner: Owner) { message.owner = owner }

  func allowLargerMessages(over transport: Transport, upTo limit: @escaping (Client) -> Int) {
    transport.messageLimit = limit
  }

  func read(
    _ query: PageQuery, from shard: ShardID, for client: Client,
    then: @escaping (Result<ReadReply.Page, Problem>) -> Void
  ) {
    client.connection.send(.read(client.connection.request(for: query)), to: shard) { then($0.page) }
  }

  func ask(_ shard: ShardID, _ request: some FeatureValue, for client: Client, then: @escaping (ShardReply) -> Void) {
    precondition(request.effect == .reads, "a change needs the client's own permission")
    client.connection.send(.feature(FeatureRequest(request, .forClient)), to: shard, then: then)
  }

  func startClient(speaking session: any ClientProtocol) -> Client { edge.startClient(speaking: session) }
}
