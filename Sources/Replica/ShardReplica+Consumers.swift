internal import Core
internal import Feeds
internal import Journal
internal import Raft
internal import Shard

/// Consumers: read from the state, and changed through the log.
extension ShardReplica {
  mutating func handleConsumer(_ operation: ConsumerOperation, _ sender: Requester, wall: WallTime, into output: inout ReplicaOutput) {
    let requester = CommandRequester(sender, .consumer)
    // A replica that is not the leader may not have the newest change.
    guard knowsNewestOffset || isOnlyReplica else { return answer(requester, .failure(consensusRefusal() ?? .electing), into: &output) }
    switch operation {
    case .show(let name):
      // A client that acknowledges and then requests the consumer must see its acknowledgement.
      let lookup = ConsumerLookup(name: name, requester: requester)
      if !commandBatch.isEmpty {
        commandBatch.lookups.append(lookup)
      } else if !queue.isEmpty {
        queue.append(PendingAppend(first: lastAppended, last: lastAppended, bytes: Bytes(), cost: 0, pendingReplies: .lookup(lookup)))
      } else {
        answer(lookup, into: &output)
      }
    case .open(let name, let filters, let cursor):
      addCommand(.openConsumer(name: name, filters: filters, cursor: cursor), requester, wall: wall, into: &output)
    case .acknowledge(let name, let cursor, let isReset):
      let reset = isReset || settings.faults.contains(.cursorFoldedWrongly)
      if commandBatch.merge(name, cursor, reset: reset, requester) { return }
      addCommand(.acknowledge(name: name, cursor: cursor, reset: reset), requester, wall: wall, into: &output)
    case .delete(let name):
      addCommand(.deleteConsumer(name: name), requester, wall: wall, into: &output)
    }
  }

  mutating func answer(_ lookup: ConsumerLookup, into output: inout ReplicaOutput) {
    answer(lookup.requester, state.consumers[lookup.name].map { .success(.consumers([$0])) } ?? .failure(.noSuchConsumer), into: &output)
  }

  mutating func addCommand(_ command: ShardCommand, _ requester: CommandRequester, wall: WallTime, into output: inout ReplicaOutput) {
    if commandBatch.isFull { appendCommands(wall: wall, into: &output) }
    if let refusal = appendRefusal ?? (pendingBytes > settings.maximumPendingBytes ? .overloaded : nil) {
      refuse(.commands([[requester]]), refusal, into: &output)
    } else {
      commandBatch.add(command, requester)
    }
  }

  /// Appends the collected commands as one entry.
  mutating func appendCommands(wall: WallTime, into output: inout ReplicaOutput) {
    guard !commandBatch.isEmpty else { return }
    let (commands, requesters, lookups) = commandBatch.removeAll()
    if let refusal = appendRefusal {
      refuse(.commands(requesters), refusal, into: &output)
      for lookup in lookups { answer(lookup, into: &output) }
      return
    }
    var body = ByteBuffer(capacity: 256)
    ShardCommand.encode(commands, into: &body)
    appendNonMessage(.command, body: body, requesters, wall: wall, into: &output)
    for lookup in lookups {
      queue.append(PendingAppend(first: lastAppended, last: lastAppended, bytes: Bytes(), cost: 0, pendingReplies: .lookup(lookup)))
    }
  }

  /// Appends one entry that is not a message.
  mutating func appendNonMessage(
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
