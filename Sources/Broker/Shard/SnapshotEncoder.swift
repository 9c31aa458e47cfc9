public import Core
internal import Feeds

/// Encodes a state as a snapshot, a limited amount per turn. The encoder works on a copy, so the shard continues in the meantime.
public struct SnapshotEncoder {
  private enum Section {
    case header
    case topics(Int)
    case streams(Int)
    case hidden(Int)
    case leases(Int)
    case keys(Int?)
    case consumers(Int)
    case sessions(Int)
    case wills(Int)
    case groups(Int)
    case done
  }

  private let state: ShardState
  private let groups: [GroupProgress]
  private let consumers: [Consumer]
  private var section = Section.header
  private var keysWritten: UInt64 = 0

  public init(_ state: ShardState) {
    self.state = state
    groups = state.groups.all
    consumers = state.consumers.all
  }

  /// The offset of the last entry that the snapshot contains.
  public var applied: Offset { state.applied }

  /// Appends items until `buffer` contains about `limit` bytes. Returns true when the snapshot is complete.
  public mutating func encode(into buffer: inout ByteBuffer, limit: Int) -> Bool {
    while buffer.count < limit {
      switch section {
      case .header:
        writeHeader(into: &buffer)
        writeDeletions(into: &buffer)
        section = .topics(0)
      case .topics(let index):
        guard index < state.topics.count else {
          section = .streams(0)
          continue
        }
        writeTopic(index, into: &buffer)
        section = .topics(index + 1)
      case .streams(let index):
        guard index < state.streams.count else {
          let requests = state.streams.requests
          if !requests.isEmpty { SnapshotEncoder.writeItem(.incomplete, into: &buffer) { requests.encode(into: &$0) } }
          section = .hidden(0)
          continue
        }
        SnapshotEncoder.writeItem(.stream, into: &buffer) { buffer in
          state.streams.table.withKey(at: index) { buffer.append(field: $0) }
          state.streams.table[at: index].encode(into: &buffer)
        }
        section = .streams(index + 1)
      case .hidden(let index):
        guard index < state.streams.hidden.count else {
          section = .leases(0)
          continue
        }
        SnapshotEncoder.writeItem(.hidden, into: &buffer) { buffer in
          state.streams.hidden.table.withKey(at: index) { buffer.append(field: $0) }
          buffer.append(littleEndian: state.streams.hidden.table[at: index].value)
        }
        section = .hidden(index + 1)
      case .leases(let index):
        guard index < state.leases.table.count else {
          section = .keys(nil)
          continue
        }
        SnapshotEncoder.writeItem(.lease, into: &buffer) { buffer in
          state.leases.table.withKey(at: index) { buffer.append(field: $0) }
          buffer.append(littleEndian: state.leases.table[at: index].lease.milliseconds)
          buffer.append(littleEndian: state.leases.table[at: index].renewed.milliseconds)
        }
        section = .leases(index + 1)
      case .keys(let position):
        let next = state.keys.visitNext(from: position) { name, use in
          keysWritten += 1
          SnapshotEncoder.writeItem(.key, into: &buffer) { buffer in
            buffer.append(littleEndian: UInt32(name.count))
            buffer.append(name)
            buffer.append(littleEndian: use.offset.value)
            buffer.append(littleEndian: use.time.milliseconds)
          }
        }
        if next == nil { writeForgottenKeys(into: &buffer) }
        section = next == nil ? .consumers(0) : .keys(next)
      case .consumers(let index):
        guard index < consumers.count else {
          section = .sessions(0)
          continue
        }
        let consumer = consumers[index]
        SnapshotEncoder.writeItem(.consumer, into: &buffer) { buffer in
          buffer.append(field: consumer.name)
          buffer.append(littleEndian: UInt16(consumer.filters.count))
          for filter in consumer.filters { buffer.append(field: filter.bytes) }
          buffer.append(cursor: consumer.cursor)
          buffer.append(littleEndian: consumer.created.milliseconds)
          buffer.append(littleEndian: consumer.updated.milliseconds)
        }
        section = .consumers(index + 1)
      case .sessions(let index):
        guard index < state.sessions.count else {
          section = .wills(0)
          continue
        }
        SnapshotEncoder.writeItem(.session, into: &buffer) { buffer in
          let (client, session) = state.sessions.session(at: index)
          buffer.append(field: client)
          buffer.append(session)
        }
        section = .sessions(index + 1)
      case .wills(let index):
        guard index < state.sessions.dueWills.count else {
          writeWills(into: &buffer)
          section = .groups(0)
          continue
        }
        // One item each, because all together can be larger than an item may be.
        let will = state.sessions.dueWills[index]
        SnapshotEncoder.writeItem(.will, into: &buffer) { buffer in
          buffer.append(littleEndian: will.number)
          buffer.append(field: will.client)
          buffer.append(longField: will.record)
        }
        section = .wills(index + 1)
      case .groups(let index):
        guard index < groups.count else {
          writeEnd(into: &buffer)
          section = .done
          continue
        }
        writeGroup(groups[index], into: &buffer)
        section = .groups(index + 1)
      case .done:
        return true
      }
    }
    if case .done = section { return true }
    return false
  }

  private func writeHeader(into buffer: inout ByteBuffer) {
    SnapshotEncoder.writeItem(.header, into: &buffer) { buffer in
      buffer.append(littleEndian: SnapshotFormat.version)
      buffer.append(littleEndian: state.applied.value)
      buffer.append(littleEndian: state.time.milliseconds)
      buffer.append(littleEndian: state.messages)
      buffer.append(littleEndian: UInt64(state.sweepAt))
      buffer.append(littleEndian: state.forgottenUpTo.value)
    }
    SnapshotEncoder.writeItem(.nonMessages, into: &buffer) { buffer in
      buffer.append(littleEndian: state.nonMessages.knownAfter.value)
      buffer.append(littleEndian: UInt32(state.nonMessages.runs.count))
      for run in state.nonMessages.runs {
        buffer.append(littleEndian: run.first.value)
        buffer.append(littleEndian: run.last.value)
      }
    }
  }

  private func writeDeletions(into buffer: inout ByteBuffer) {
    let deletions = state.deletions
    guard deletions != Deletions() else { return }
    SnapshotEncoder.writeItem(.deletions, into: &buffer) { buffer in
      let waiting = deletions.waiting
      for number in [waiting?.first.value ?? 0, waiting?.last.value ?? 0, waiting?.bytes ?? 0] { buffer.append(littleEndian: number) }
      buffer.append(littleEndian: waiting?.since.milliseconds ?? 0)
      buffer.append(littleEndian: deletions.erasable?.lowerBound.value ?? 0)
      buffer.append(littleEndian: deletions.erasable?.upperBound.value ?? 0)
      buffer.append(littleEndian: deletions.commands)
    }
  }

  private func writeTopic(_ index: Int, into buffer: inout ByteBuffer) {
    let head = state.topics.head(at: index)
    SnapshotEncoder.writeItem(.topic, into: &buffer) { buffer in
      state.topics.withTopic(at: index) { buffer.append(field: $0) }
      buffer.append(littleEndian: head.newest.value)
      buffer.append(littleEndian: head.count)
      buffer.append(littleEndian: head.bytes)
      buffer.append(littleEndian: head.time.milliseconds)
      if let retained = state.topics.retainedValue(at: index) { buffer.append(retained) }
    }
    guard head.isClosed else { return }
    SnapshotEncoder.writeItem(.closed, into: &buffer) { buffer in state.topics.withTopic(at: index) { buffer.append(field: $0) } }
  }

  private func writeForgottenKeys(into buffer: inout ByteBuffer) {
    for forgotten in state.keys.edges.allForgotten {
      SnapshotEncoder.writeItem(.forgotten, into: &buffer) { buffer in
        buffer.append(littleEndian: forgotten.edge)
        buffer.append(littleEndian: forgotten.number)
        buffer.append(littleEndian: forgotten.time.milliseconds)
      }
    }
  }

  private func writeWills(into buffer: inout ByteBuffer) {
    let sessions = state.sessions
    guard sessions.count > 0 || sessions.newestWill > 0 else { return }
    SnapshotEncoder.writeItem(.wills, into: &buffer) { buffer in
      buffer.append(littleEndian: sessions.newestWill)
      buffer.append(littleEndian: UInt64(sessions.count))
    }
  }

  private func writeGroup(_ progress: GroupProgress, into buffer: inout ByteBuffer) {
    SnapshotEncoder.writeItem(.group, into: &buffer) { buffer in
      buffer.append(group: progress.group)
      buffer.append(littleEndian: progress.cursor.value)
      buffer.append(ranges: progress.doneRanges)
      buffer.append(littleEndian: progress.created.milliseconds)
      buffer.append(littleEndian: progress.updated.milliseconds)
      buffer.append(littleEndian: progress.expiry)
      for claim in progress.claims {
        buffer.append(littleEndian: claim.offset.value)
        buffer.append(littleEndian: claim.session)
      }
    }
  }

  private func writeEnd(into buffer: inout ByteBuffer) {
    SnapshotEncoder.writeItem(.end, into: &buffer) { buffer in
      buffer.append(littleEndian: UInt64(state.topics.count))
      buffer.append(littleEndian: keysWritten)
      buffer.append(littleEndian: UInt64(state.consumers.count))
    }
  }

  private static func writeItem(_ tag: SnapshotFormat.Tag, into buffer: inout ByteBuffer, _ body: (inout ByteBuffer) -> Void) {
    let start = buffer.count
    buffer.append(tag.rawValue)
    buffer.append(littleEndian: UInt32(0))
    body(&buffer)
    buffer.store(littleEndian: UInt32(buffer.count - start - SnapshotFormat.itemHeaderSize), at: start + 1)
  }
}

extension ShardState {
  /// Encodes a complete snapshot.
  public func snapshot() -> Bytes {
    var encoder = SnapshotEncoder(self)
    var buffer = ByteBuffer(capacity: 4096)
    while !encoder.encode(into: &buffer, limit: .max) {}
    return buffer.freeze()
  }
}
