public import Core
public import ShardAPI

/// A feature's interface to its replica. The closures that a feature passes here may keep the context, and each is
/// called once.
public struct ShardContext<Table: FeatureTable> {
  let feature: FeatureTag
  let host: any FeatureHost

  public var id: ShardID { host.shard }
  public var now: Instant { host.moment.now }
  /// The clock that measures how long an edge has been silent. It stops while the leader cannot hear edges: while the
  /// leader is paused, is starting, or is about to hand over because edges cannot reach it.
  public var listeningTime: RunningInstant { host.listeningTime }
  public var time: WallTime { host.moment.time }
  public var term: UInt64 { host.moment.term }
  /// The offsets between which the log has committed entries. Messages up to `expired` may be gone.
  public var log: (trimmed: Offset, expired: Offset, committed: Offset) { host.log }
  /// The same as `log.committed`, but cheap enough for every request.
  public var committed: Offset { host.committed }

  public func distance(from start: Offset, to end: Offset) -> LogDistance { host.distance(from: start, to: end) }

  /// The memory limits for state that only the leader keeps. A table gets its limit with `limit(to:)`.
  public var memory: ShardMemory { host.memory }

  /// The table after all committed commands. Do not store it: the next command would have to copy it.
  public var table: Table { host.tables[Table.self] }

  /// The table of another feature, which the shard must have.
  public func table<Other: FeatureTable>(of type: Other.Type) -> Other { host.tables[type] }
  public var contents: any ShardContents { host }

  /// Lets a search through the table remember its position there. `body` must change nothing that commands or snapshots
  /// depend on.
  public func search<Found>(_ body: (inout Table) -> Found) -> Found { body(&host.tables[Table.self]) }

  /// The end of a topic after all committed records, and the offset after which its messages begin.
  public func topic(_ topic: Topic) -> (head: TopicHead, start: Offset) { host.topic(topic) }

  public func meets(_ requirement: ShardRequirement) -> Bool { host.refusal(unless: requirement) == nil }

  /// Starts or stops the event `turnEnded` and `handle(committed:)`, which cost a little time for each batch of messages.
  public func observeTurns(_ isOn: Bool) { host.observeTurns(isOn, for: feature) }

  /// Runs a loop over a table in steps that take turns with the reads of clients. A step handles at most the given
  /// number of rows, and returns whether more remain. The first one runs at once.
  ///
  /// A job cannot be cancelled. If the feature empties its table between two steps, for example because the leader has
  /// stepped down, the next step still runs, and must return false.
  public func runJob(_ step: @escaping (_ rows: Int) -> Bool) { host.runJob(step) }

  // MARK: Edges

  public func reply<Value: FeatureValue>(to requester: Requester, _ result: Result<Value, ShardError>) {
    host.send(.answer(FeatureAnswer(shard: id, ticket: requester.ticket, result: result)), to: requester.edge)
  }

  public func push(_ value: some FeatureValue, pieces: [Bytes] = [], to edge: EdgeIdentity) {
    host.push(value, pieces: pieces, to: edge)
  }

  /// Gives work to an edge of the leader's own node. That needs no attachment.
  public func pushToOwnNode(_ value: some FeatureValue) { host.send(.push(value, from: id), to: nil) }

  public func contact(with edge: EdgeIdentity) -> EdgeContact { host.contact(with: edge, for: feature) }

  /// Whether `EdgeEvent.settled` has come.
  public var isSettled: Bool { host.isSettled(feature) }

  // MARK: The log

  /// Whether there is room for upkeep in the log entry of this turn.
  public var mayPropose: Bool { host.mayPropose }

  /// Appends the command at the end of the turn. `then` gets its outcome after it was applied, or a refusal, which can
  /// come at once. Name the requester of a command that needs room in a `Quota`, because a server has more.
  @discardableResult
  public func propose(
    _ command: Table.Command, for purpose: Proposal.Purpose = .client, by requester: Requester? = nil,
    then: @escaping Completion = { _ in }
  ) -> Proposal? {
    if let refusal = host.refusal(below: Table.level(of: command)) {
      then(.failure(refusal))
      return nil
    }
    return host.propose(
      .value(command), of: feature, for: purpose, paidBy: requester?.account ?? .node, then: erased(then))
  }

  /// Replaces a proposed command by one that includes its effect, and adds a completion. Returns false if it is too
  /// late for that.
  public func amend(_ proposal: Proposal, to command: Table.Command, then: @escaping Completion) -> Bool {
    host.refusal(below: Table.level(of: command)) == nil
      && host.amend(proposal, to: .value(command), of: feature, then: erased(then))
  }

  /// Appends a record without a message, whose properties are a `TopicChange`. Only during `maintenance`. Nobody is
  /// told if it is refused.
  public func append(change: Bytes, to topic: Bytes) { host.append(change: change, to: topic) }

  /// Calls `then` when the table contains everything that was proposed so far, or with the reason why it may not.
  /// Entries can commit after the leader has stepped down. That is a refusal too, because the feature has forgotten
  /// what it knew as the leader.
  public func afterProposals(then: @escaping (ShardError?) -> Void) {
    host.afterProposals { [self] refusal in then(refusal ?? (meets(.leading) ? nil : .electing)) }
  }

  /// Reads committed messages. `then` is never called before the feature has returned from the current call.
  /// For `known`, see `ReadRequest`.
  public func read(
    _ filters: [Filter], after offset: Offset, known: Offset = .zero, maximumBytes: Int,
    then: @escaping (Result<LogPage, ShardError>) -> Void
  ) {
    host.read(filters, after: offset, known: known, maximumBytes: maximumBytes, then: then)
  }

  public typealias Completion = (Result<Table.Outcome, ShardError>) -> Void

  private func erased(_ completion: @escaping Completion) -> (Result<Any, ShardError>) -> Void {
    { result in
      completion(
        result.map {
          guard let outcome = $0 as? Table.Outcome else { preconditionFailure("the outcome is from another table") }
          return outcome
        })
    }
  }
}

/// Identifies a command that waits for the end of the turn.
public struct Proposal {
  /// Decides what the replica checks before it accepts a command.
  public enum Purpose {
    /// Refused if the disk is nearly full, or too much is uncommitted.
    case client
    /// Releases space, and is therefore accepted on a disk that is nearly full.
    case removal
    /// The leader's own work, which it limits with `mayPropose`.
    case upkeep
  }

  package let batch: UInt64
  package let index: Int

  package init(batch: UInt64, index: Int) {
    self.batch = batch
    self.index = index
  }
}

/// The result of `ShardContext.read`.
public struct LogPage {
  /// The matching records in order. Each piece contains complete records.
  public let pieces: [Bytes]
  /// Everything up to this offset was examined.
  public let upTo: Offset
  /// Set if matching messages after the start of the read may be gone.
  public let gap: ReadGap?
  /// See `ReadReply.Page`.
  public let known: Offset
  /// No later message of the shard is gone.
  public let newestLoss: Offset

  package init(pieces: [Bytes], upTo: Offset, gap: ReadGap?, known: Offset, newestLoss: Offset) {
    self.newestLoss = newestLoss
    self.pieces = pieces
    self.upTo = upTo
    self.gap = gap
    self.known = known
  }
}

/// The replica's side of a `ShardContext`, without the types of a feature.
package protocol FeatureHost: ShardContents {
  var shard: ShardID { get }
  var moment: (now: Instant, time: WallTime, term: UInt64) { get }
  var listeningTime: RunningInstant { get }
  var log: (trimmed: Offset, expired: Offset, committed: Offset) { get }
  var committed: Offset { get }
  var tables: FeatureTables { get nonmutating set }
  var memory: ShardMemory { get }
  var mayPropose: Bool { get }

  func distance(from start: Offset, to end: Offset) -> LogDistance
  func refusal(unless requirement: ShardRequirement) -> ShardError?
  func refusal(below level: FormatLevel) -> ShardError?
  func observeTurns(_ isOn: Bool, for feature: FeatureTag)
  func runJob(_ step: @escaping (_ rows: Int) -> Bool)
  func contact(with edge: EdgeIdentity, for feature: FeatureTag) -> EdgeContact
  func isSettled(_ feature: FeatureTag) -> Bool
  func push(_ value: some FeatureValue, pieces: [Bytes], to edge: EdgeIdentity)
  func send(_ reply: ShardReply, to edge: EdgeLoopID?)
  func propose(
    _ command: FeatureMessage, of feature: FeatureTag, for purpose: Proposal.Purpose, paidBy account: AccountID,
    then: @escaping (Result<Any, ShardError>) -> Void
  ) -> Proposal?
  func amend(
    _ proposal: Proposal, to command: FeatureMessage, of feature: FeatureTag,
    then: @escaping (Result<Any, ShardError>) -> Void
  ) -> Bool
  func append(change: Bytes, to topic: Bytes)
  func afterProposals(then: @escaping (ShardError?) -> Void)
  func read(
    _ filters: [Filter], after offset: Offset, known: Offset, maximumBytes: Int,
    then: @escaping (Result<LogPage, ShardError>) -> Void)
}
