public import Core
internal import ShardAPI

/// A shard's replicated state for one topic in the Durable Streams protocol: its settings, producers and forks. The
/// messages themselves are in the log.
public struct DurableStream: Sendable, Hashable {
  /// Each owner has its own names for producers, so that nobody can replace the producer of another.
  struct ProducerKey: Sendable, Hashable {
    var owner: Bytes
    var name: Bytes
  }

  /// The progress of one producer that numbers its requests.
  struct ProducerProgress: Sendable, Hashable {
    var epoch: UInt64
    var sequence: UInt64
    var lastWrite: WallTime

    func mayBeForgotten(at time: WallTime) -> Bool {
      time.hasReached(StreamLimits.producerSeconds * 1000, after: lastWrite)
    }
  }

  /// Nil if the topic was never created as a stream, or if the stream was deleted.
  var properties: StreamProperties?
  /// Who has created the stream.
  var owner = Bytes()
  /// The last change of the stream.
  public var lastChange = Offset.zero
  /// The last write, or the last read that was recorded. The time to live counts from here.
  var renewed = WallTime(milliseconds: 0)
  /// The last `Stream-Seq`.
  var sequence: Bytes?
  var producers: [ProducerKey: ProducerProgress] = [:]
  /// The producer whose last request has closed the stream.
  var closedBy: ProducerKey?
  /// The newest message when the stream was closed without another one.
  public var newestBeforeClose: Offset?
  /// The newest streams that were forked from this one, in the order of their creation.
  var forks: [Bytes] = []

  init() {}

  /// The protocol reserves the name of a deleted stream while one of its forks exists.
  var isDeletedWithForks: Bool { properties == nil && !forks.isEmpty }
  /// Whether the stream's name is taken even if the topic has no messages.
  public var reservesName: Bool { properties != nil || !forks.isEmpty }
  /// The owner whose quota the stream uses; nil if it was not created, or is deleted.
  var creator: Bytes? { properties == nil ? nil : owner }

  /// A read is not recorded within this many milliseconds after the last renewal. The stream lives that much longer, so
  /// that it never ends early.
  private static func renewalInterval(_ timeToLive: UInt32) -> Int64 { min(Int64(timeToLive) * 1000 / 16, 10_000) }

  func hasExpired(at time: WallTime) -> Bool {
    if let expiry = properties?.expiresAt, time >= expiry { return true }
    return properties?.timeToLive.map {
      time.hasReached(Int64($0) * 1000 + DurableStream.renewalInterval($0), after: renewed)
    } ?? false
  }

  /// Whether a read must be recorded, because it renews the time to live.
  func isRenewalDue(at time: WallTime) -> Bool {
    properties?.timeToLive.map { time.hasReached(DurableStream.renewalInterval($0), after: renewed) } ?? false
  }

  // MARK: Deciding

  /// Why the change is refused, or nil. `hasMessages` is whether the topic has messages that were not deleted.
  func refusal(of change: StreamChange, _ record: RecordView, hasMessages: Bool, isClosed: Bool, at time: WallTime)
    -> StreamRefusal?
  {
    let hasExpired = hasExpired(at: time)
    if case .purge = change.action { return hasExpired || isDeletedWithForks ? nil : .notFound }
    if isDeletedWithForks { return .deletedWithForks }
    if case .create(let wanted) = change.action {
      if hasExpired { return .expired }
      if let properties {
        return .alreadyExists(isSame: properties.isSame(as: wanted) && isClosed == record.flags.contains(.close))
      }
      // An existing topic can become a stream, unless it is closed, or it has messages that would precede those of a
      // fork.
      return isClosed || (hasMessages && wanted.origin != nil) ? .alreadyExists(isSame: false) : nil
    }
    guard properties != nil ? !hasExpired : hasMessages else { return .notFound }
    switch change.action {
    case .create, .purge, .delete, .fork, .part: return nil
    // Anyone who may read can renew, so limit renewals: the number of readers must not decide how much is written.
    case .renew: return isRenewalDue(at: time) ? nil : .renewedAlready
    case .append: return refusalToAppend(change, record, isClosed: isClosed, at: time)
    }
  }

  private func refusalToAppend(_ change: StreamChange, _ record: RecordView, isClosed: Bool, at time: WallTime)
    -> StreamRefusal?
  {
    let key = change.producerKey
    let known = key.flatMap { producers[$0] }
    if let producer = change.producer, let known, producer.epoch < known.epoch { return .newerEpoch(known.epoch) }
    if isClosed {
      guard let producer = change.producer, key == closedBy, producer.epoch == known?.epoch,
        producer.sequence == known?.sequence
      else {
        return .closed
      }
      return .alreadyAppended(producer.sequence)
    }
    if !record.flags.contains(.noMessage), let properties,
      !StreamProperties.isSameType(properties.contentType, Bytes(copying: record.contentType))
    {
      return .otherContentType
    }
    if let producer = change.producer {
      if let known, producer.epoch == known.epoch {
        if producer.sequence <= known.sequence { return .alreadyAppended(known.sequence) }
        if producer.sequence - 1 > known.sequence { return .sequenceGap(expected: known.sequence + 1) }
      } else if producer.sequence > 0 {
        return known == nil ? .sequenceGap(expected: 0) : .epochStartsAtZero
      }
      // Forgetting a producer that may still repeat a request would store that request twice.
      if known == nil, !hasRoom(for: change.owner, counting: { !$0.mayBeForgotten(at: time) }) {
        return .tooManyProducers
      }
    }
    guard let wanted = change.sequence, let last = sequence else { return nil }
    return last.precedes(wanted) ? nil : .sequenceTooLow
  }

  /// Whether the owner can have another producer.
  private func hasRoom(for owner: Bytes, counting isCounted: (ProducerProgress) -> Bool) -> Bool {
    let tier = owner.withUnsafeBytes(Owner.tier)
    func allows(_ own: Int, of all: Int) -> Bool {
      Quota.allows(own + 1, total: all + 1, of: StreamLimits.producers, for: tier)
    }
    if allows(producers.count, of: producers.count) { return true }
    var all = 0
    var own = 0
    for (key, progress) in producers where isCounted(progress) {
      all += 1
      if key.owner == owner { own += 1 }
    }
    return allows(own, of: all)
  }

  // MARK: Changing

  /// Carries out a change that was not refused.
  mutating func perform(
    _ change: StreamChange, _ record: RecordView, newest: Offset, at offset: Offset, _ time: WallTime
  ) {
    switch change.action {
    case .create(let properties):
      self.properties = properties
      owner = change.owner
      renewed = time
    case .append:
      renewed = time
      if let producer = change.producer, let key = change.producerKey {
        if producers[key] == nil, !hasRoom(for: key.owner, counting: { _ in true }) {
          forgetIdleProducers(for: key.owner, at: time)
        }
        producers[key] = ProducerProgress(epoch: producer.epoch, sequence: producer.sequence, lastWrite: time)
      }
      if let sequence = change.sequence { self.sequence = sequence }
    case .delete, .purge:
      let remembered = change.action == .delete ? forks : []
      self = DurableStream()
      forks = remembered
    case .renew: renewed = time
    case .fork(let topic):
      if properties != nil { forks = forks.filter { $0 != topic }.suffix(StreamLimits.rememberedForks - 1) + [topic] }
    case .part: break
    }
    lastChange = offset
    noteClose(record, newest: newest, by: change.producerKey)
  }

  /// Forgets the owner's idle producers. Other owners' idle producers are forgotten too once the stream is 75% full.
  private mutating func forgetIdleProducers(for owner: Bytes, at time: WallTime) {
    let isFull = producers.count >= StreamLimits.producers / 4 * 3
    producers = producers.filter { !($0.value.mayBeForgotten(at: time) && (isFull || $0.key.owner == owner)) }
  }

  /// Updates the stream for a message that was published to its topic through another protocol.
  mutating func note(_ record: RecordView, newest: Offset, at time: WallTime) {
    if isDeletedWithForks { forks = [] }
    renewed = time
    noteClose(record, newest: newest, by: nil)
  }

  private mutating func noteClose(_ record: RecordView, newest: Offset, by producer: ProducerKey?) {
    guard record.flags.contains(.close) else { return }
    closedBy = producer
    newestBeforeClose = record.flags.contains(.noMessage) ? newest : nil
  }
}

extension StreamChange {
  fileprivate var producerKey: DurableStream.ProducerKey? {
    producer.map { DurableStream.ProducerKey(owner: owner, name: $0.name) }
  }
}

extension WallTime {
  /// Whether at least this many milliseconds have passed since `start`, which may come from another node.
  fileprivate func hasReached(_ span: Int64, after start: WallTime) -> Bool {
    let (end, overflow) = start.milliseconds.addingReportingOverflow(span)
    return !overflow && milliseconds >= end
  }
}
