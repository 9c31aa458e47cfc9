internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Appends the entries of a leader: messages at once, and commands together at the end of the turn.
///
/// An entry goes to the journal first and to consensus second, so both share its bytes. The journal cannot undo an
/// append. So every method that appends first checks `ReplicaRole.appendRefusal`, which includes the reasons why
/// consensus would refuse the entry.
final class LogWriter {
  /// Below this number of idempotency keys, the log needs no entry that limits their memory, unless that is very small.
  private static var fewKeys: Int { 1000 }
  /// More than the memory that the longest key takes, with its owner.
  private static var bytesOfLongestKey: Int { 1024 }

  private let store: ReplicaStore
  private let role: ReplicaRole
  private let maintenance: ReplicaMaintenance
  let answers: PendingAnswers
  private(set) var admission: PublishAdmission
  private var commandBatch = CommandBatch()
  /// The newest limit in a command that is not applied yet.
  private var proposedMemory: ShardMemory?

  init(_ role: ReplicaRole, _ maintenance: ReplicaMaintenance) {
    store = role.store
    self.role = role
    self.maintenance = maintenance
    answers = PendingAnswers(role.store.shard, role.store)
    admission = PublishAdmission(time: role.store.state.time)
  }

  /// What the shard may keep in memory on each of its brokers.
  var memory: ShardMemory {
    get { admission.gate.memory }
    set { admission.gate.memory = newValue }
  }

  func use(_ rules: RetentionRules) { admission.use(rules) }

  func beginLeading() {
    admission.gate.reset()
    // Another leader may have replaced the entries of an earlier term.
    admission.order = BatchOrder()
    admission.stamp(role.group.lastTime)
  }

  func stopLeading(_ refusal: ShardError) {
    admission.gate.reset()
    refuseCommands(refusal)
  }

  // MARK: Messages

  /// `attempt` is nil for a batch of the replica itself.
  func publish(
    _ batch: PublishBatch, from edge: EdgeLoopID, attempt: BatchAttempt? = nil, into output: inout ReplicaOutput
  ) {
    if hasManyKeys(with: batch), role.appendRefusal == nil {
      proposeMemoryLimit(protectingKeys: true)
      // The limit must be in the log before the keys. Later, it would evict the oldest keys of all accounts.
      if proposedMemory != nil { appendCommands(into: &output) }
    }
    if let refusal = publishRefusal(batch.records.count) {
      return answers.refuseAll(batch, from: edge, refusal, into: &output)
    }
    let withoutSpace = role.space.refusal(from: .low, bytes: batch.records.count).map {
      role.space.refuseMessages(of: batch, $0)
    }
    let rest = withoutSpace?.rest ?? batch
    if !rest.entries.isEmpty, let attempt, let returned = admission.order.returned(attempt, from: edge) {
      return output.replies.append(AddressedReply(edge: edge, reply: .returned(store.shard, returned)))
    }
    if rest.entries.count < batch.entries.count, let refused = withoutSpace?.refused {
      store.counters.refused += UInt64(batch.entries.count - rest.entries.count)
      answers.add(edge, refused)
      answers.flush(into: &output)
    } else if let attempt {
      admission.order.appended(attempt, from: edge)
    }
    if !rest.entries.isEmpty { append(rest, from: edge, into: &output) }
  }

  private func append(_ batch: PublishBatch, from edge: EdgeLoopID, into output: inout ReplicaOutput) {
    var records = ByteBuffer(capacity: batch.records.count + ReplicaStore.footerRoom)
    let next = store.log.next
    var results: [PublishResult] = []
    results.reserveCapacity(batch.entries.count)
    let accepted = admission.admit(batch, to: store, term: role.group.term, wall: role.time, into: &records, &results)
    store.counters.published += UInt64(accepted)
    var bytes = Bytes()
    var cost = 0
    if accepted > 0 {
      store.counters.publishedBytes += UInt64(records.count)
      cost = records.capacity
      assert(!store.hasUnappliedSplit, "a message behind a split may belong to the child")
      bytes = store.log.append(records, into: &output.disk)
      assert(store.log.next.value == next.value + UInt64(accepted), "the results name other offsets than the log")
    } else if store.queue.isEmpty {
      // These results do not depend on uncommitted entries.
      answers.add(edge, results)
      answers.flush(into: &output)
      return
    }
    store.enqueue(
      PendingAppend(
        first: accepted > 0 ? next : store.lastAppended, last: store.lastAppended, bytes: bytes, cost: cost,
        pendingReplies: .results(edge, results)))
    if accepted > 0 { propose(bytes) }
  }

  private func hasManyKeys(with batch: PublishBatch) -> Bool {
    let many = min(Self.fewKeys, memory.limit(.keys).bytes / Self.bytesOfLongestKey + 1)
    let missing = many - store.state.keys.publisherCount - admission.gate.pendingKeyCount
    return missing <= 0 || (missing <= batch.entries.count && missing <= batch.publisherKeyCount)
  }

  private func publishRefusal(_ count: Int) -> ShardError? {
    if let refusal = role.appendRefusal { return refusal }
    return store.pendingBytes > 0 && store.pendingBytes + count > role.settings.maximumPendingBytes ? .overloaded : nil
  }

  /// Sends the results of the appends that were just applied.
  func finishCommit(into output: inout ReplicaOutput) {
    admission.gate.discardApplied(upTo: store.committed)
    answers.flush(into: &output)
  }

  func removeEdge(_ edge: EdgeLoopID) { admission.order.remove(edge) }

  // MARK: Commands

  var hasCommands: Bool { !commandBatch.isEmpty }
  var isBatchFull: Bool { commandBatch.isFull }

  /// Returns nil if the command was refused.
  @discardableResult func addCommand(
    _ command: ShardCommand, for purpose: Proposal.Purpose, then: @escaping CommandCompletion
  ) -> Proposal? {
    let overload: ShardError? = store.pendingBytes > role.settings.maximumPendingBytes ? .overloaded : nil
    let refusal: ShardError? =
      switch purpose {
      case .client:
        role.appendRefusal ?? role.space.refusal(from: .critical) ?? (maintenance.isFarBehind ? .overloaded : overload)
      case .removal: role.appendRefusal ?? overload
      case .upkeep: nil
      }
    if let refusal {
      then(.failure(refusal))
      return nil
    }
    proposeMemoryLimit()
    return commandBatch.add(command, then: then)
  }

  /// Adds a command that frees space or memory. No limit applies, because a full shard could otherwise never recover.
  func addCleanup(_ command: ShardCommand, then: CommandCompletion? = nil) { commandBatch.add(command, then: then) }

  func amend(_ proposal: Proposal, to command: ShardCommand, then: @escaping CommandCompletion) -> Bool {
    commandBatch.amend(proposal, to: command, then: then)
  }

  /// All replicas must refuse the same commands and evict the same keys, so the memory limit is replicated through the
  /// log.
  private func proposeMemoryLimit(protectingKeys: Bool = false) {
    var memory = memory
    let newest = proposedMemory ?? store.state.memory
    // A command takes an offset, so `protectsKeys` is turned on only when there are many keys.
    memory.protectsKeys = newest.protectsKeys || protectingKeys
    guard memory != newest else { return }
    proposedMemory = memory
    commandBatch.add(.limitMemory(memory)) { [unowned self, memory] _ in
      if proposedMemory == memory { proposedMemory = nil }
    }
  }

  /// Calls `barrier` when all commands and messages so far are applied.
  func afterProposals(_ barrier: @escaping (ShardError?) -> Void) {
    if commandBatch.isEmpty { afterPendingAppends(barrier) } else { commandBatch.barriers.append(barrier) }
  }

  private func afterPendingAppends(_ barrier: @escaping (ShardError?) -> Void) {
    guard !store.queue.isEmpty else { return barrier(nil) }
    store.enqueue(
      PendingAppend(
        first: store.lastAppended, last: store.lastAppended, bytes: Bytes(), cost: 0, pendingReplies: .barrier(barrier))
    )
  }

  /// Appends the collected commands in as few entries as possible. Refuses those that could not be read again.
  func appendCommands(into output: inout ReplicaOutput) {
    guard !commandBatch.isEmpty else { return }
    let (commands, completions, barriers) = commandBatch.removeAll()
    var next = 0
    while next < commands.count {
      if let refusal = role.appendRefusal {
        answers.refuse(.commands(Array(completions[next...])), refusal)
        break
      }
      var entry = CommandEntry()
      var waiting: [[CommandCompletion]] = []
      while next < commands.count, !entry.isFull {
        if let refusal = entry.add(commands[next], for: store.state.tables) {
          answers.refuse(.commands([completions[next]]), refusal)
        } else {
          waiting.append(completions[next])
        }
        next += 1
      }
      if entry.count > 0 { appendNonMessage(.command, body: entry.body, waiting, into: &output) }
    }
    for barrier in barriers { afterPendingAppends(barrier) }
  }

  /// Refuses the commands that are not in the log yet.
  func refuseCommands(_ refusal: ShardError) {
    let waiting = commandBatch.removeAll()
    answers.refuse(.commands(waiting.completions), refusal)
    for barrier in waiting.barriers { barrier(refusal) }
  }

  // MARK: Entries

  func appendEmptyEntry(into output: inout ReplicaOutput) {
    appendNonMessage(.noOp, body: ByteBuffer(), [], into: &output)
  }

  func appendSplit(_ body: borrowing ByteBuffer, into output: inout ReplicaOutput) {
    appendNonMessage(.command, body: body, [], isSplit: true, into: &output)
  }

  /// Appends one entry that is not a message.
  private func appendNonMessage(
    _ kind: EntryKind, body: borrowing ByteBuffer, _ completions: [[CommandCompletion]], isSplit: Bool = false,
    into output: inout ReplicaOutput
  ) {
    precondition(!store.hasUnappliedSplit, "an entry behind a split was decided on the undivided state")
    var entry = ByteBuffer(capacity: RecordLayout.entryHeaderSize + body.count)
    let stamp = RecordStamp(
      offset: store.log.next, previous: .zero, time: admission.stamp(role.time), term: role.group.term)
    body.withUnsafeBytes { ControlEntry.append(kind, body: $0, stamp: stamp, into: &entry) }
    let bytes = store.append(entry, isSplit: isSplit, replies: .commands(completions), into: &output.disk)
    propose(bytes)
  }

  /// Proposes entries that this replica has already appended to its log.
  private func propose(_ entries: Bytes) {
    precondition(role.isServing, "only a leader that knows all committed entries may append")
    let verdict = role.group.propose(entries, isWritten: true, at: role.now, into: &role.consensus)
    guard case .accepted(let last) = verdict, last == store.lastAppended else {
      preconditionFailure("consensus refused entries that were already appended: \(verdict)")
    }
  }
}

extension PublishBatch {
  /// How many records have an idempotency key that is not an `EdgeKey`.
  fileprivate var publisherKeyCount: Int {
    records.withUnsafeBytes { memory in
      guard let base = memory.baseAddress else { return 0 }
      var from = 0
      return entries.count { entry in
        precondition(
          entry.length >= RecordLayout.headerSize && entry.length <= memory.count - from,
          "the lengths in the batch are wrong")
        let key = RecordView(trusting: base + from).messageKey
        from += entry.length
        return !key.isEmpty && !EdgeKey.isEdgeKey(key)
      }
    }
  }
}
