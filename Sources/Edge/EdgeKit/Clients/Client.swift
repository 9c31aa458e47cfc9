internal import Access
public import Core
public import Reading
public import Security
public import ShardAPI

/// A connected client, as its protocol sees it. The commands check permissions, limits and budgets themselves, so a protocol
/// cannot forget them. A command that is refused throws a `Problem`.
///
/// Commands that involve state shared between clients, such as known credentials, belong to the service that owns this
/// state. `EdgeState` lists these services.
public typealias Client = any ClientCommands

/// The fields of a client that a protocol reads directly, without a dynamic call. Small properties stand together, so
/// that the object needs no padding.
open class ClientState {
  /// Finds the client again, see `EdgeCommands.client`.
  public let key: SlotKey
  /// The protocol that the client speaks.
  public package(set) final var session: any ClientProtocol
  package unowned(unsafe) let loop: EdgeState
  /// Nil while there is nothing to send, see `OutputPool`.
  @usableFromInline final var borrowedOutput: UnsafeMutablePointer<OutputQueue>?
  /// Who the client is, and what it may do.
  public package(set) final var access: ClientAccess
  /// `connectedAt`, without the byte that an optional needs.
  private var connectedTime = Int64.min
  /// The client's IP address, also behind a trusted proxy. A protocol in which proxies report the address sets it.
  public final var address = RemoteAddress.unknown

  public package(set) final var isClosed = false
  public package(set) final var isWriteScheduled = false
  /// The socket has accepted less than it was given, and is not writable yet.
  public package(set) final var isBlocked = false
  /// The client has closed its sending side. Its last bytes may still be in the socket.
  public package(set) final var peerHasShutDown = false
  /// The node is full, and has accepted the client only for a health check.
  public package(set) final var isFromReserve = false
  /// The input waits, because the user has used up its limit `messages`; see `ClientTraits.waitsForRate`.
  public package(set) final var isThrottled = false
  /// The connection ends after the next complete write. Unlike after `closeWhenSent`, the protocol continues until
  /// then.
  public final var closesWhenSent = false

  /// Set from `markConnected` until the connection ends.
  public package(set) final var connectedAt: WallTime? {
    get { connectedTime == .min ? nil : WallTime(milliseconds: connectedTime) }
    set { connectedTime = newValue?.milliseconds ?? .min }
  }

  /// Whether the client may do nothing but sign in.
  public final var mustSignIn: Bool {
    access.permissions.isEmpty && loop.isAccessEnforced && !access.identity.isSignedIn
  }

  /// The limit for a message after decompression, which the edge cannot see.
  public final var largestMessage: Int {
    mustSignIn ? RequestLimits.bytesBeforeSignIn : loop.clusterSettings.maximumMessage
  }

  /// Append to it, and call `scheduleWrite`. Do not send or close during an access, because that can return the queue
  /// to its pool.
  @inlinable public final var output: OutputQueue {
    @inline(__always) _read {
      let queue = borrowedOutput ?? emptyOutput()
      yield queue.pointee
    }
    @inline(__always) _modify {
      let queue = borrowedOutput ?? borrowOutput()
      yield &queue.pointee
    }
  }

  /// Within `receive`: reports that the protocol no longer keeps the input before this offset, usually the end of a
  /// message. A negative offset lies in earlier input.
  public final func releaseInput(upTo offset: Int) { loop.releasedOffset = offset }

  @usableFromInline final func emptyOutput() -> UnsafeMutablePointer<OutputQueue> { loop.outputs.empty }
  @usableFromInline @inline(never) final func borrowOutput() -> UnsafeMutablePointer<OutputQueue> {
    loop.outputs.lend(to: self)
  }

  package init(_ loop: EdgeState, key: SlotKey, session: any ClientProtocol, access: ClientAccess) {
    self.loop = loop
    self.key = key
    self.session = session
    self.access = access
  }

  deinit { borrowedOutput?.destroy() }
}

public protocol ClientCommands: ClientState {
  var context: EdgeContext { get }

  // MARK: The connection

  /// Sends the output at the end of this turn.
  func scheduleWrite()
  /// Call this when the protocol no longer pauses the input, or with `evenIfEmpty` when it can continue without further
  /// input.
  func resumeInput(evenIfEmpty: Bool)
  /// Within `receive`: whether the protocol should return now, because other clients must have their turn. The protocol
  /// then gets the rest of its input later.
  func yieldTurn() -> Bool
  /// Runs work that is scheduled like input: now, or in the next turn of the client's user. The work is dropped if the
  /// connection ends first.
  func runInTurn(_ work: @escaping () -> Void)
  /// Whether the edge is delaying the client's input. The client must not time out for silence meanwhile.
  var isWaitingForTurn: Bool { get }
  /// The input that `receive` has not consumed.
  var undecodedBytes: Int { get }
  /// See `reserve(_:in:)`.
  func makeReservation(of bytes: Int) -> Reservation

  /// Replaces the client's timer.
  func setTimer(after span: TimeSpan)
  func clearTimer()

  /// From now on, the client speaks another protocol.
  func speak(_ session: any ClientProtocol)

  /// Call this when the client is accepted, and stays for more than one request. Only then is it listed, and causes
  /// events. Further calls do nothing.
  func markConnected()
  /// Says why the connection is about to end. The first reason counts.
  func noteDisconnect(_ reason: DisconnectReason)
  /// Closes the connection after its output has been sent. No more input is read.
  func closeWhenSent()
  func close()
  /// Sends `response` to a connection from the reserve, and closes the connection as if the listener had refused it.
  func refuse(with response: Bytes)

  /// Records that the client may not make a request, and returns the problem for it.
  func accessProblem(_ detail: String, topic: Bytes) -> Problem

  // MARK: Publishing

  /// Checks the topic, the permission, the event type, all sizes and the user's limits. The user is charged with the message
  /// and the size of its record.
  func publish(_ message: inout NewMessage) throws(Problem)
  /// Checks the user's limits once for all messages that `body` publishes, so that a limit does not cut a request in
  /// two. This covers up to `RequestLimits.admittedMessages`. Each message is still charged, and passes all other
  /// checks. `body` can leave further messages to `runInTurn`, but `writes` can refuse those if a later request of the
  /// user was admitted meanwhile. For `reserve`, see `Account.checkWriteLimit`.
  func admitRequest(topic: Bytes, reserve: Int?, _ body: () throws(Problem) -> Void) throws(Problem)

  /// Call this when the client makes a feature store messages for it. If no rule limits the client's bytes, the status
  /// warns: "ann ACTION without a limit on its bytes, so it can DANGER".
  func noteIndirectWrite(_ action: @autoclosure () -> String, danger: String)

  // MARK: Reading

  /// The commands for a protocol that has a `subscriber`.
  var subscriptions: any SubscriptionCommands { get }
  /// Starts the only subscription of a client.
  func subscribe(to query: ReadQuery, as format: EventFormat, advancing cursor: StoredCursor?) throws(Problem)
  /// Writes what the query finds up to the present end of the log, at the client's pace, and joins no live stream. Beyond
  /// `maximumBytes` of messages, it ends early. A failure is an event of the subscription, and `then` is not called.
  func replay(_ query: ReadQuery, as format: EventFormat, maximumBytes: Int, then: @escaping (ReadProgress) -> Void)
    throws(Problem)
  /// Finds out where a query starts and whether it has a gap, and delivers nothing. Subscriptions continue meanwhile.
  func findStart(of query: ReadQuery, then: @escaping (Result<SubscriptionStart, Problem>) -> Void)
  /// Waits briefly while the shard `isAwaited`. Call it before you interpret a position yourself; subscriptions and
  /// `findStart` wait without it.
  func awaitShard(_ shard: ClientShard, then: @escaping (Result<Void, Problem>) -> Void)
  /// Throws unless the budgets cover a subscription to these filters alone.
  func checkBudget(for filters: [Filter]) throws(Problem)
  /// Throws unless the budget for wildcards covers a live subscription to these filters.
  func checkShapes(of filters: [Filter]) throws(Problem)

  /// Ends the only subscription.
  func stopReading()
  /// Call this when the client accepts messages again.
  func continueReading()
  var readingState: ReadingState { get }
  /// The positions up to which a client outside of a shared stream has been sent its messages. With `onlyKnown`,
  /// subscriptions that do not know their start yet are left out.
  func positions(onlyKnown: Bool) -> [Position]
  /// `Cursor.known` at these positions, for a client with one subscription.
  var knownLosses: [Position] { get }
  /// Counts a message that the protocol has delivered itself.
  func countDelivery(of record: RecordView)

  /// Sends a request to a shard. `then` gets the reply, unless the client has gone. Reading messages needs the
  /// permission `subscribe`, and access to the state of other clients needs `admin`. Both are checked again when the
  /// reply arrives. A request to a feature needs its `requiredAccess`. The user is charged, see `FeatureEffect`.
  func ask(_ shard: ShardID, _ operation: ShardRequest.Operation, then: @escaping (Result<ShardReply, Problem>) -> Void)
  /// Reads one page. It needs the permission `subscribe`, also when the page arrives.
  func read(_ query: PageQuery, from shard: ShardID, then: @escaping (Result<ReadReply.Page, Problem>) -> Void)
  /// Reads any topic. It needs the permission `admin` instead of `subscribe`.
  func readAsAdministrator(
    _ query: PageQuery, from shard: ShardID, then: @escaping (Result<ReadReply.Page, Problem>) -> Void)
  /// Reads any topic, or the state or the log of a shard. It needs the permission `backup`.
  func readForBackup(
    _ query: PageQuery, from shard: ShardID, then: @escaping (Result<ReadReply.Page, Problem>) -> Void)
}

/// Shorter forms.
extension ClientCommands {
  public func write(_ content: (inout ByteBuffer) -> Void) {
    content(&output.own)
    scheduleWrite()
  }

  public func resumeInput() { resumeInput(evenIfEmpty: false) }
  public func accessProblem(_ detail: String) -> Problem { accessProblem(detail, topic: Bytes()) }

  public func allows(_ action: Permissions.Action, _ text: RawSpan) -> Bool {
    text.withUnsafeBytes { access.permissions.allows(action, $0) } || loop.grants.allow(action, text, for: self)
  }
  public func allows(_ action: Permissions.Action, _ text: Bytes) -> Bool {
    allows(action, text.bytes)
  }
  public var isAdministrator: Bool { access.permissions.allows(.admin) }

  public func recordCommand(_ command: String) { loop.administration.record(command, by: self) }

  /// The owner of what the client creates now.
  public var owner: Owner { context.isAccessEnforced ? access.owner : .implicit }

  /// Without access control, every client is a server.
  public var isServer: Bool { access.permissions.allows(.server) }

  /// The account that is charged for this client's work.
  public var account: Account {
    Account(
      access: access, network: address.network, isEnforced: loop.isAccessEnforced)
  }

  /// Throws for an anonymous client. Only a user may change state that others rely on; reading needs no user.
  public func requireUser(_ detail: String) throws(Problem) {
    if context.isAccessEnforced, !access.identity.isSignedIn { throw accessProblem(detail) }
  }

  /// Throws unless the client may publish to this topic, or manage it.
  public func requireAccess(toTopic topic: RawSpan, for action: Permissions.Action = .publish) throws(Problem) {
    if topic.withUnsafeBytes(Topic.isSystem) {
      let problem = Problem(
        .forbidden, "Topics that begin with '$' are reserved for the system. Publish to another topic.")
      throw recorded(problem, topic: Bytes(copying: topic))
    }
    guard !allows(action, topic) else { return }
    let detail =
      action == .manage
      ? "You need the permission 'manage' to close, lease or delete a topic, create a stream or remove a message."
      : "You may not publish to this topic."
    throw accessProblem(detail, topic: Bytes(copying: topic))
  }

  public func admitRequest(topic: Bytes = Bytes(), _ body: () throws(Problem) -> Void) throws(Problem) {
    try admitRequest(topic: topic, reserve: nil, body)
  }

  /// Throws if the user's limit `messages` admits no new request now. `publish` checks this itself. The problem is not
  /// recorded yet.
  public func checkRateLimit() throws(Problem) { try account.checkRateLimit(at: context.now) }
  /// Like `checkRateLimit`, for the limit `writes`. `ask` checks this itself.
  public func checkWriteLimit() throws(Problem) { try account.checkWriteLimit(at: context.now) }

  /// Throws if the user's limits admit no request to publish.
  public func checkLimits(topic: Bytes, reserve: Int? = nil) throws(Problem) {
    do {
      try checkRateLimit()
      try account.checkWriteLimit(reserve: reserve, at: context.now)
    } catch {
      context.counters.publishErrors += 1
      throw recorded(error, topic: topic)
    }
  }

  /// Throws unless the client may subscribe to all of these filters.
  public func requireAccess(to filters: [Filter]) throws(Problem) {
    for filter in filters where !allows(.subscribe, filter.bytes) {
      throw accessProblem("You may not subscribe to '\(filter)'.", topic: filter.bytes)
    }
  }

  /// Like `requireAccess(to:)`, but the problem lists all refused filters. Pass only filters that the client has just
  /// sent. The list would otherwise reveal stored ones, such as those of a consumer.
  public func requireAccess(toRequested filters: [Filter]) throws(Problem) {
    do { try requireAccess(to: filters) } catch {
      var problem = error
      problem.refusedFilters = filters.filter { !allows(.subscribe, $0.bytes) }
      throw problem
    }
  }

  /// Publishes a plain message. The result comes to `publishFinished` with the returned number.
  public func publish(_ payload: Bytes, to topic: Bytes) throws(Problem) -> UInt32 {
    let number = context.requestNumbers.next()
    var message = NewMessage(topic: topic.bytes, payload: payload.bytes)
    message.draft.flags = RecordFlags(payload: payload.bytes, isJSON: false)
    message.number = number
    try publish(&message)
    return number
  }

  /// Reads from the selected shard. If that splits before it answers, the new map selects again.
  public func read(
    _ query: PageQuery, at select: @escaping (ShardMap) -> ShardID,
    then: @escaping (Result<ReadReply.Page, Problem>) -> Void
  ) {
    read(query, from: select(context.shardMap)) { [unowned self] result in
      guard case .failure(let problem) = result, problem.cause == .split else { return then(result) }
      read(query, at: select, then: then)
    }
  }
}

extension ShardReply {
  package var page: Result<ReadReply.Page, Problem> {
    guard case .read(let reply) = self else { return .failure(Problem(.unknownOutcome)) }
    return reply.result.mapError { Problem($0) }
  }
}
