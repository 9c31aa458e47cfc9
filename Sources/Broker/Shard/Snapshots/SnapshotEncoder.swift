public import Core
internal import FeatureKit
internal import ShardAPI

/// Encodes a state as a snapshot, a limited amount at a time. The encoder works on a copy, so the shard continues in the
/// meantime.
public struct SnapshotEncoder {
  private enum Section {
    case header
    case topics(Int)
    case starts(Int)
    case deleted(page: Int)
    case ended(bucket: Int)
    case removals(Int)
    case leases(Int)
    case deposits(Int)
    case ownedSums(Int)
    case keys(Int?)
    case features(table: Int, item: Int)
    case done
  }

  private let state: ShardState
  private let features: [(tag: FeatureTag, count: Int, item: (Int) -> any Coded)]
  private var section = Section.header

  public init(_ state: ShardState) {
    self.state = state
    features = state.tables.all.map { table in
      let (count, item) = table.snapshotItems()
      return (type(of: table).feature, count, item)
    }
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
        write(state.gapMarks, into: &buffer)
        SnapshotEncoder.writeItem(.expiry, into: &buffer) { $0.append(state.expiry.encodedWithinLimits()) }
        if let settings = state.settings {
          SnapshotEncoder.writeItem(.settings, into: &buffer) { $0.append(field: settings.bytes) }
        }
        if let half = state.half { write(half, into: &buffer) }
        writeOwnedBytes(of: OwnedBytes.Runs.deleted, into: &buffer)
        section = .topics(0)
      case .topics(let index):
        guard index < state.topics.count else {
          section = .starts(0)
          continue
        }
        writeTopic(index, into: &buffer)
        section = .topics(index + 1)
      case .starts(let index):
        guard index < state.visibility.starts.count else {
          let requests = state.visibility.requests
          if !requests.isEmpty { SnapshotEncoder.writeItem(.incomplete, into: &buffer) { requests.encode(into: &$0) } }
          section = .deleted(page: 0)
          continue
        }
        SnapshotEncoder.writeItem(.start, into: &buffer) { buffer in
          state.visibility.starts.withKey(at: index) { buffer.append(field: $0) }
          buffer.append(littleEndian: state.visibility.starts[at: index].value)
        }
        section = .starts(index + 1)
      case .deleted(let page):
        guard page < state.visibility.deletedTopics.pages.count else {
          section = .ended(bucket: 0)
          continue
        }
        for entry in state.visibility.deletedTopics.pages[page] {
          if !entry.levels.isEmpty {
            SnapshotEncoder.writeItem(.digests, into: &buffer) { buffer in
              for digest in entry.levels { buffer.append(littleEndian: digest) }
            }
          }
          SnapshotEncoder.writeItem(.deleted, into: &buffer) { buffer in
            buffer.append(field: entry.disguisedName)
            buffer.append(littleEndian: entry.last.value)
            buffer.append(littleEndian: entry.cause.value)
          }
        }
        section = .deleted(page: page + 1)
      case .ended(let bucket):
        guard bucket < state.forgottenTopics.buckets.count else {
          section = .removals(0)
          continue
        }
        write(state.forgottenTopics.buckets[bucket], into: &buffer)
        section = .ended(bucket: bucket + 1)
      case .removals(let index):
        guard index < state.visibility.removals.count else {
          section = .leases(0)
          continue
        }
        SnapshotEncoder.writeItem(.removal, into: &buffer) { buffer in
          buffer.append(littleEndian: state.visibility.removals[index].offset.value)
          buffer.append(littleEndian: state.visibility.removals[index].previous.value)
        }
        section = .removals(index + 1)
      case .leases(let index):
        guard index < state.leases.table.count else {
          section = .deposits(0)
          continue
        }
        SnapshotEncoder.writeItem(.lease, into: &buffer) { buffer in
          state.leases.table.withKey(at: index) { buffer.append(field: $0) }
          buffer.append(littleEndian: state.leases.table[at: index].lease.milliseconds)
          buffer.append(littleEndian: state.leases.table[at: index].renewed.milliseconds)
          state.leases.table[at: index].creator?.withUnsafeBytes { buffer.append(field: $0) }
        }
        section = .leases(index + 1)
      case .deposits(let index):
        guard index < state.topics.accounts.deposits.count else {
          section = .ownedSums(0)
          continue
        }
        write(state.topics.accounts.deposits[index], into: &buffer)
        section = .deposits(index + 1)
      case .ownedSums(let index):
        guard index < state.topics.ownedBytes.sums.byAccount.count else {
          section = .keys(nil)
          continue
        }
        writeOwnedSums(index, into: &buffer)
        section = .ownedSums(index + 1)
      case .keys(let position):
        let next = state.keys.publishers.visitNext(from: position) { name, use in
          SnapshotEncoder.writeItem(.key, into: &buffer) { buffer in
            buffer.append(littleEndian: UInt32(name.count))
            buffer.append(name)
            buffer.append(littleEndian: use.offset.value)
            buffer.append(littleEndian: use.time.milliseconds)
          }
        }
        if next == nil { writeRetryKeys(into: &buffer) }
        section = next == nil ? .features(table: 0, item: 0) : .keys(next)
      case .features(let table, let item):
        guard table < features.count else {
          writeEnd(into: &buffer)
          section = .done
          continue
        }
        if item < features[table].count { write(features[table].item(item), of: features[table].tag, into: &buffer) }
        section =
          item < features[table].count ? .features(table: table, item: item + 1) : .features(table: table + 1, item: 0)
      case .done:
        return true
      }
    }
    if case .done = section { return true }
    return false
  }

  private func writeHeader(into buffer: inout ByteBuffer) {
    let sweeps = [state.forgetting, state.hiding].compactMap(\.self)
    SnapshotEncoder.writeItem(.header, into: &buffer) { buffer in
      buffer.append(littleEndian: SnapshotFormat.version)
      buffer.append(littleEndian: state.applied.value)
      buffer.append(littleEndian: state.time.milliseconds)
      buffer.append(littleEndian: state.messages)
      buffer.append(littleEndian: UInt64(sweeps.count))
      for offset in [state.forgottenUpTo, state.visibility.goneUpTo, state.visibility.hiddenUpTo] {
        buffer.append(littleEndian: offset.value)
      }
      buffer.append(field: state.memory.encodedWithinLimits())
      for sweep in sweeps {
        buffer.append(sweep.part.rawValue)
        for number in [sweep.offset.value, sweep.bytes, UInt64(sweep.remaining)] { buffer.append(littleEndian: number) }
      }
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

  private func write(_ half: ShardHalf, into buffer: inout ByteBuffer) {
    SnapshotEncoder.writeItem(.half, into: &buffer) { buffer in
      buffer.append(littleEndian: half.shard.value)
      buffer.append(field: half.map.encodedWithinLimits())
    }
  }

  private func write(_ bucket: [ForgottenTopics.Entry], into buffer: inout ByteBuffer) {
    guard !bucket.isEmpty else { return }
    SnapshotEncoder.writeItem(.ended, into: &buffer) { buffer in
      buffer.append(littleEndian: state.forgottenTopics.unknownUpTo.value)
      for entry in bucket {
        buffer.append(littleEndian: entry.hash)
        buffer.append(littleEndian: entry.last.value)
      }
    }
  }

  private func write(_ marks: GapMarks, into buffer: inout ByteBuffer) {
    guard marks.newest > .zero else { return }
    SnapshotEncoder.writeItem(.gapMarks, into: &buffer) { buffer in
      buffer.append(littleEndian: marks.forgottenUpTo.value)
      for entry in marks.entries {
        buffer.append(littleEndian: entry.offset.value)
        buffer.append(field: entry.disguisedFilter.bytes)
      }
    }
  }

  private func writeDeletions(into buffer: inout ByteBuffer) {
    let deletions = state.deletions
    guard deletions != Deletions() else { return }
    SnapshotEncoder.writeItem(.deletions, into: &buffer) { buffer in
      let waiting = deletions.waiting
      for number in [waiting?.first.value ?? 0, waiting?.last.value ?? 0, waiting?.bytes ?? 0] {
        buffer.append(littleEndian: number)
      }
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
      state.topics.creator(of: head).withUnsafeBytes { buffer.append(field: $0) }
      buffer.append(littleEndian: head.newest.value)
      buffer.append(littleEndian: head.floor.value)
      buffer.append(littleEndian: head.count)
      buffer.append(littleEndian: head.bytes)
      buffer.append(littleEndian: head.time.milliseconds)
      if let retained = state.topics.retainedValue(at: index) { buffer.append(retained) }
    }
    if !state.topics.ownedBytes.runs.byTopic.isEmpty {
      state.topics.withTopic(at: index) { writeOwnedBytes(of: $0, into: &buffer) }
    }
    guard head.isClosed else { return }
    SnapshotEncoder.writeItem(.closed, into: &buffer) { buffer in
      state.topics.withTopic(at: index) { buffer.append(field: $0) }
    }
  }

  private func write(_ deposit: OwnerAccounts.Deposit, into buffer: inout ByteBuffer) {
    SnapshotEncoder.writeItem(.deposit, into: &buffer) { buffer in
      state.topics.accounts.owner(of: deposit.account).withUnsafeBytes { buffer.append(field: $0) }
      buffer.append(littleEndian: deposit.bytes)
      buffer.append(littleEndian: deposit.offset.value)
    }
  }

  private func writeOwnedBytes(of topic: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) {
    for run in state.topics.ownedBytes.runs.byTopic[topic] ?? [] {
      SnapshotEncoder.writeItem(.owned, into: &buffer) { buffer in
        buffer.append(field: topic)
        run.account.withUnsafeBytes { buffer.append(field: $0) }
        buffer.append(littleEndian: run.last.value)
        buffer.append(littleEndian: UInt64(run.bytes))
      }
    }
  }

  private func writeOwnedSums(_ index: Int, into buffer: inout ByteBuffer) {
    SnapshotEncoder.writeItem(.ownedSums, into: &buffer) { buffer in
      state.topics.ownedBytes.sums.byAccount.withKey(at: index) { buffer.append(field: $0) }
      for sum in state.topics.ownedBytes.sums.byAccount[at: index] {
        buffer.append(littleEndian: sum.last.value)
        buffer.append(littleEndian: UInt64(sum.bytes))
      }
    }
  }

  private func writeRetryKeys(into buffer: inout ByteBuffer) {
    state.keys.edges.visitAll { run, edge in
      SnapshotEncoder.writeItem(.retryKeys, into: &buffer) { buffer in
        buffer.append(littleEndian: edge)
        buffer.append(littleEndian: run.number)
        buffer.append(littleEndian: run.first.offset.value)
        buffer.append(littleEndian: run.first.time.milliseconds)
        buffer.append(littleEndian: run.members)
      }
    }
    for forgotten in state.keys.edges.allForgotten {
      SnapshotEncoder.writeItem(.forgotten, into: &buffer) { buffer in
        buffer.append(littleEndian: forgotten.edge)
        buffer.append(littleEndian: forgotten.number)
        buffer.append(littleEndian: forgotten.time.milliseconds)
      }
    }
  }

  private func write(_ item: any Coded, of feature: FeatureTag, into buffer: inout ByteBuffer) {
    SnapshotEncoder.writeItem(.feature, into: &buffer) { buffer in
      buffer.append(feature.value)
      do throws(CodingError) {
        try Coder.encode(item, into: &buffer)
      } catch {
        // Retention would delete the log behind a snapshot that cannot be read.
        preconditionFailure("the table of feature \(feature.value) exceeds its own limits: \(error)")
      }
    }
  }

  private func writeEnd(into buffer: inout ByteBuffer) {
    SnapshotEncoder.writeItem(.end, into: &buffer) { buffer in
      buffer.append(littleEndian: UInt64(state.topics.count))
      buffer.append(littleEndian: UInt64(state.keys.count))
      buffer.append(littleEndian: UInt64(features.reduce(0) { $0 + $1.count }))
    }
  }

  private static func writeItem(
    _ tag: SnapshotFormat.Tag, into buffer: inout ByteBuffer, _ body: (inout ByteBuffer) -> Void
  ) {
    let start = buffer.count
    buffer.append(tag.rawValue)
    buffer.append(littleEndian: UInt32(0))
    body(&buffer)
    buffer.store(littleEndian: UInt32(buffer.count - start - SnapshotFormat.itemHeaderSize), at: start + 1)
  }
}

extension ShardState {
  /// A copy without the lookup tables, which is only good for encoding. New topics are spread over all pages of those
  /// tables. If the copy shared the pages, the next batch of new topics would copy megabytes in one turn.
  public var copyForSnapshot: ShardState {
    var copy = self
    copy.topics.dropLookups()
    return copy
  }

  /// Encodes a complete snapshot.
  public func snapshot() -> Bytes {
    var encoder = SnapshotEncoder(self)
    var buffer = ByteBuffer(capacity: 4096)
    while !encoder.encode(into: &buffer, limit: .max) {}
    return buffer.freeze()
  }
}
