public import Core
public import Security
public import ShardAPI

/// Lets a plug-in act as the node itself, without the permissions and limits of any client. A plug-in gets it from
/// `Registry.actAsNode`, and must limit its own use. For the requests of a client, use the commands of the `Client`.
public protocol NodeAuthority: AnyObject {
  /// Publishes an event on a topic that begins with `$tidings/`, where no client can publish. The event is lost if its
  /// shard cannot accept it.
  func publishEvent(_ type: String, on topic: String, _ json: Bytes, isStored: Bool)
  /// Publishes a record that a client has left behind. The result comes to `Registry.receive`.
  func publish(encoded record: RawSpan, isFromServer: Bool, expectedHead: Offset?, _ ticket: Ticket)
  /// Reads the current value that such a record would replace. The page comes to `Registry.receive`.
  func readCurrentValue(of topic: Topic, _ ticket: Ticket)
  /// Publishes a record without a message, which ends something or keeps it alive. The client needs the permission, and is
  /// charged, but its limits refuse the record only if it closes a topic and is large.
  func publish(marker: inout NewMessage, for client: Client, requiring permission: Permissions.Action) throws(Problem)
  /// Tells the subscribers of a topic that its producer has gone, or has lost its permission.
  func announceInterruption(of topic: Topic, by client: Client, timeToLiveMilliseconds: UInt32)
  /// Appends a `GapMark` to one shard. Returns the number of its result. No result comes if the shard splits first.
  func markGap(for filter: Filter, in shard: ShardID, by client: Client) -> UInt32
  /// The same for a service. The result comes to `Registry.receive`.
  func markGap(for filter: Filter, in shard: ShardID, _ ticket: Ticket)
  /// Lets the key and the current value of a message belong to `owner`, instead of the client's present user.
  func attribute(_ message: inout NewMessage, to owner: Owner)
  /// Replaces `--max-message` for the clients of a transport, where `limit` is higher.
  func allowLargerMessages(over transport: Transport, upTo limit: @escaping (Client) -> Int)

  /// Reads any topic, at the client's cost. Check the client's permission for each message that you pass on.
  func read(
    _ query: PageQuery, from shard: ShardID, for client: Client,
    then: @escaping (Result<ReadReply.Page, Problem>) -> Void)
  /// Asks a feature something that only reads, whatever its `requiredAccess`, at the client's cost.
  func ask(_ shard: ShardID, _ request: some FeatureValue, for client: Client, then: @escaping (ShardReply) -> Void)
  /// Adds a client without a socket, to which no access rules and budgets apply. Its protocol must write nothing.
  func startClient(speaking session: any ClientProtocol) -> Client
}

extension NodeAuthority {
  /// Reads one message of any topic, at the client's cost. `then` gets its record, or a problem of the kind `notFound`.
  public func readMessage(
    at position: ClientPosition, of topic: Topic, for client: Client, then: @escaping (Result<Bytes, Problem>) -> Void
  ) {
    let edge = client.context
    let shard = edge.shard(of: topic.bytes)
    let notFound = Problem(
      .notFound, "This topic has no message at this position. It may have been removed, or have expired.")
    if edge.isAwaited(position.shard) {
      return client.awaitShard(position.shard) { [self] result in
        if case .failure(let problem) = result { return then(.failure(problem)) }
        readMessage(at: position, of: topic, for: client, then: then)
      }
    }
    guard position.offset > .zero, position.checked(in: shard, of: edge.shardMap) != nil else {
      return then(.failure(notFound))
    }
    let start = Offset(position.offset.value - 1)
    read(.messages([Filter(topic)], after: start, maximumBytes: 1), from: shard, for: client) {
      then(
        $0.flatMap { page in
          guard let piece = page.pieces.first(where: { !$0.isEmpty }) else {
            return .failure(page.isBehind ? Problem(.electing) : notFound)
          }
          let (offset, length) = piece.withRecord { ($0.offset, $0.length) }
          return offset == position.offset ? .success(piece.slice(0..<length)) : .failure(notFound)
        })
    }
  }
}

extension Bytes {
  /// Views the record with which these bytes begin. They must come from a shard, or from this node.
  public func withRecord<Value>(_ body: (RecordView) -> Value) -> Value {
    withUnsafeBytes { body(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped)) }
  }
}
