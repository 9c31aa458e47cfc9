internal import Core
internal import Feeds
internal import Journal
internal import Raft

/// Writes to the log what consensus requests.
extension ShardReplica {
  func handle(_ write: LogWrite, into output: inout ReplicaOutput) {
    if let cut = write.truncateFrom { truncate(from: cut, into: &output) }
    guard !write.entries.isEmpty else { return }
    let first = log.next
    var entries = ByteBuffer(capacity: write.entries.count + ShardReplica.footerRoom)
    entries.append(write.entries)
    let cost = entries.capacity
    let bytes = log.append(entries, into: &output.disk)
    precondition(lastAppended == write.last, "the entries do not continue the log")
    pendingBytes += cost
    queue.append(PendingAppend(first: first, last: write.last, bytes: bytes, cost: cost, pendingReplies: .noReply))
  }

  /// Removes entries that the new leader does not have.
  private func truncate(from cut: Offset, into output: inout ReplicaOutput) {
    log.truncate(from: cut, droppedBytes: queuedBytes(from: cut, through: log.extent(holding: cut).offsets.upperBound), into: &output.disk)
    while let newest = queue.last, newest.last >= cut {
      let item = queue.removeLast()
      // Another replica may still have them and become the leader.
      refuse(item.pendingReplies, .unknownOutcome, into: &output)
      pendingBytes -= item.cost
      guard !item.bytes.isEmpty, item.first < cut else { continue }
      let kept = item.bytes.slice(0..<item.byteIndex(of: cut))
      pendingBytes += item.cost
      queue.append(PendingAppend(first: item.first, last: Offset(cut.value - 1), bytes: kept, cost: item.cost, pendingReplies: .noReply))
      break
    }
    flushAnswers(into: &output)
    // An append of which only the first part was committed is now complete.
    commit(upTo: group.committed, into: &output)
  }

  private func queuedBytes(from cut: Offset, through last: Offset) -> Int {
    var bytes = 0
    for index in (0..<queue.count).reversed() {
      let item = queue[index]
      if item.last < cut { break }
      if item.bytes.isEmpty || item.first > last { continue }
      let start = item.first < cut ? item.byteIndex(of: cut) : 0
      let end = item.last > last ? item.byteIndex(of: last.next) : item.bytes.count
      bytes += end - start
    }
    return bytes
  }
}

extension PendingAppend {
  /// The position in `bytes` at which an entry starts.
  func byteIndex(of offset: Offset) -> Int {
    bytes.withUnsafeBytes { memory in
      var at = 0
      for entry in RecordSequence(trusting: memory) {
        if entry.offset >= offset { break }
        at += entry.length
      }
      return at
    }
  }
}
