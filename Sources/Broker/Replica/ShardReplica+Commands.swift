internal import Core
internal import FeatureKit
internal import Journal
internal import Raft
internal import Shard
internal import ShardAPI

/// Commands: the changes to the state that are not messages.
extension ShardReplica {
  /// Returns nil if the command was refused.
  @discardableResult func addCommand(
    _ command: ShardCommand, for purpose: Proposal.Purpose, then: @escaping CommandCompletion
  ) -> Proposal? {
    let overload: ShardError? = store.pendingBytes > settings.maximumPendingBytes ? .overloaded : nil
    let refusal: ShardError? =
      switch purpose {
      case .client:
        appendRefusal ?? space.refusal(from: .scarce) ?? (maintenance.isOverwhelmed ? .overloaded : overload)
      case .removal: appendRefusal ?? overload
      case .upkeep: nil
      }
    if let refusal {
      then(.failure(refusal))
      return nil
    }
    proposeMemoryLimit()
    return commandBatch.add(command, then: then)
  }

  /// All replicas must refuse the same commands and forget the same keys, so the limit for those goes through the log.
  func proposeMemoryLimit() {
    guard proposedMemory != memory, state.memory != memory else { return }
    proposedMemory = memory
    commandBatch.add(.limitMemory(memory)) { [unowned self] _ in proposedMemory = nil }
  }

  func afterPendingAppends(_ barrier: @escaping (ShardError?) -> Void) {
    guard !store.queue.isEmpty else { return barrier(nil) }
    store.enqueue(
      PendingAppend(
        first: store.lastAppended, last: store.lastAppended, bytes: Bytes(), cost: 0, pendingReplies: .barrier(barrier))
    )
  }

  /// Appends the collected commands in as few entries as possible. Refuses those that could not be read again.
  func appendCommands(wall: WallTime, into output: inout ReplicaOutput) {
    guard !commandBatch.isEmpty else { return }
    let (commands, completions, barriers) = commandBatch.removeAll()
    var next = 0
    while next < commands.count {
      if let refusal = appendRefusal {
        answers.refuse(.commands(Array(completions[next...])), refusal)
        break
      }
      var entry = CommandEntry()
      var waiting: [[CommandCompletion]] = []
      while next < commands.count, !entry.isFull {
        if let refusal = entry.add(commands[next], for: state.tables) {
          answers.refuse(.commands([completions[next]]), refusal)
        } else {
          waiting.append(completions[next])
        }
        next += 1
      }
      if entry.count > 0 { appendNonMessage(.command, body: entry.body, waiting, wall: wall, into: &output) }
    }
    for barrier in barriers { afterPendingAppends(barrier) }
  }

  /// Appends one entry that is not a message.
  func appendNonMessage(
    _ kind: EntryKind, body: borrowing ByteBuffer, _ completions: [[CommandCompletion]], isSplit: Bool = false,
    wall: WallTime, into output: inout ReplicaOutput
  ) {
    var entry = ByteBuffer(capacity: RecordLayout.entryHeaderSize + body.count)
    let stamp = RecordStamp(offset: store.log.next, previous: .zero, time: admission.stamp(wall), term: group.term)
    body.withUnsafeBytes { ControlEntry.append(kind, body: $0, stamp: stamp, into: &entry) }
    let bytes = store.append(entry, isSplit: isSplit, replies: .commands(completions), into: &output.disk)
    propose(bytes)
  }
}
