internal import Core
internal import Feeds
internal import Journal
internal import Raft
internal import Shard

/// Consumers: read from the state, and changed through the log.
extension ShardReplica {
  func handleConsumer(_ operation: ConsumerOperation, _ sender: Requester, wall: WallTime, into output: inout ReplicaOutput) {
    let requester = CommandRequester(sender, .consumer)
    // A replica that is not the leader may not have the newest change.
    guard knowsNewestOffset || isOnlyReplica else { return answer(requester, .failure(consensusRefusal() ?? .electing), into: &output) }
    switch operation {
    case .show(let name):
      // A client that acknowledges and then requests the consumer must see its acknowledgement.
      let lookup = ConsumerLookup(name: name, requester: requester)
      if commandBatch.isEmpty { answerAfterPendingAppends(lookup, into: &output) } else { commandBatch.lookups.append(lookup) }
    case .open(let name, let filters, let cursor):
      addCommand(.openConsumer(name: name, filters: filters, cursor: cursor), requester, wall: wall, into: &output)
    case .acknowledge(let name, let cursor, let isReset):
      if commandBatch.merge(name, cursor, reset: isReset, requester) { return }
      addCommand(.acknowledge(name: name, cursor: cursor, reset: isReset), requester, wall: wall, into: &output)
    case .delete(let name):
      addCommand(.deleteConsumer(name: name), requester, wall: wall, into: &output)
    }
  }

  func answer(_ lookup: ConsumerLookup, into output: inout ReplicaOutput) {
    answer(lookup.requester, state.consumers[lookup.name].map { .success(.consumers([$0])) } ?? .failure(.noSuchConsumer), into: &output)
  }

  private func answerAfterPendingAppends(_ lookup: ConsumerLookup, into output: inout ReplicaOutput) {
    guard !queue.isEmpty else { return answer(lookup, into: &output) }
    queue.append(PendingAppend(first: lastAppended, last: lastAppended, bytes: Bytes(), cost: 0, pendingReplies: .lookup(lookup)))
  }

  func addCommand(_ command: ShardCommand, _ requester: CommandRequester, wall: WallTime, into output: inout ReplicaOutput) {
    if commandBatch.isFull { appendCommands(wall: wall, into: &output) }
    let diskRefusal: ShardError? =
      switch command {
      case .deleteConsumer, .removeOwned: nil
      default: spaceRefusal(from: .scarce)
      }
    if let refusal = appendRefusal ?? diskRefusal ?? (pendingBytes > settings.maximumPendingBytes ? .overloaded : nil) {
      refuse(.commands([[requester]]), refusal, into: &output)
    } else {
      commandBatch.add(command, requester)
    }
  }

  /// Appends the collected commands in as few entries as possible. Refuses those that could not be read again.
  func appendCommands(wall: WallTime, into output: inout ReplicaOutput) {
    guard !commandBatch.isEmpty else { return }
    let (commands, requesters, lookups) = commandBatch.removeAll()
    var next = 0
    while next < commands.count {
      if let refusal = appendRefusal {
        refuse(.commands(Array(requesters[next...])), refusal, into: &output)
        break
      }
      var entry = CommandEntry()
      var waiting: [[CommandRequester]] = []
      while next < commands.count, !entry.isFull {
        if let refusal = entry.add(commands[next]) {
          refuse(.commands([requesters[next]]), refusal, into: &output)
        } else {
          waiting.append(requesters[next])
        }
        next += 1
      }
      if entry.count > 0 { appendNonMessage(.command, body: entry.body, waiting, wall: wall, into: &output) }
    }
    for lookup in lookups { answerAfterPendingAppends(lookup, into: &output) }
  }

  /// Appends one entry that is not a message.
  func appendNonMessage(
    _ kind: EntryKind, body: borrowing ByteBuffer, _ requesters: [[CommandRequester]], wall: WallTime, into output: inout ReplicaOutput
  ) {
    stamped = max(stamped, wall)
    var entry = ByteBuffer(capacity: RecordLayout.entryHeaderSize + body.count)
    let stamp = RecordStamp(offset: log.next, previous: .zero, time: stamped, term: group.term)
    body.withUnsafeBytes { ControlEntry.append(kind, body: $0, stamp: stamp, into: &entry) }
    let cost = entry.capacity
    let first = log.next
    let bytes = log.append(entry, into: &output.disk)
    pendingBytes += cost
    queue.append(PendingAppend(first: first, last: lastAppended, bytes: bytes, cost: cost, pendingReplies: .commands(requesters)))
    propose(bytes)
  }
}
