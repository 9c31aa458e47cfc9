public import Core
public import FeatureKit
public import ShardAPI

/// The durable streams of one shard.
public struct StreamTable: TopicTable {
  public typealias Command = Never

  public static let feature = FeatureTag.streams

  public private(set) var rows = PagedTable<DurableStream>()
  /// The number of streams that were created and not deleted: all, and those of each owner.
  private var created = 0
  private var createdBy: [Bytes: Int] = [:]
  /// The number of producers, not counting the first producer of each stream.
  private var producerCount = 0
  /// The memory of one producer with the longest name and owner.
  private static let producerBytes = 2 * StreamLimits.nameLength + 128

  public init() {}

  public var count: Int { rows.count }
  public var memory: Int { producerCount * Self.producerBytes }

  /// The stream of a topic, whose messages are after `start`; nil if it does not exist.
  func status(of topic: UnsafeRawBufferPointer, _ head: TopicHead, start: Offset, at time: WallTime) -> StreamStatus? {
    let stream = rows[topic] ?? DurableStream()
    if stream.isDeletedWithForks {
      return StreamStatus(properties: nil, isClosed: false, forks: stream.forks, start: start, newest: .zero)
    }
    guard stream.properties != nil ? !stream.hasExpired(at: time) : head.newest > .zero else { return nil }
    return StreamStatus(
      properties: stream.properties, isClosed: head.isClosed, start: start,
      newest: head.isClosed ? stream.newestBeforeClose ?? head.newest : head.newest,
      isRenewalDue: stream.isRenewalDue(at: time))
  }

  // MARK: Records

  public func admit(
    _ record: RecordView, at offset: Offset, time: WallTime, head: TopicHead, pending: DurableStream?, mayGrow: Bool
  ) -> Result<DurableStream?, ShardError> {
    var known = pending ?? rows[record.topic]
    guard TopicChange.isIn(record) else {
      known?.note(record, newest: head.newest, at: time)
      return .success(known)
    }
    guard let change = StreamChange(record) else { return .failure(.invalid("the change of the stream is damaged")) }
    var stream = known.take() ?? DurableStream()
    if let refusal = stream.refusal(
      of: change, record, hasMessages: head.newest > .zero, isClosed: head.isClosed, at: time)
    {
      return .failure(refusal.error)
    }
    if case .create = change.action, !hasRoom(for: change.owner) { return .failure(StreamRefusal.tooManyStreams.error) }
    let producers = stream.furtherProducers
    stream.perform(change, record, newest: head.newest, at: offset, time)
    guard mayGrow || stream.furtherProducers <= producers else { return .failure(.memoryFull) }
    return .success(stream)
  }

  public mutating func apply(_ record: RecordView, newest: @autoclosure () -> Offset) {
    guard let change = StreamChange(record) else {
      if let index = rows.index(of: record.topic) { rows[at: index].note(record, newest: newest(), at: record.time) }
      return
    }
    let index = rows.insert(record.topic, default: DurableStream()).index
    let creator = rows[at: index].creator
    producerCount -= rows[at: index].furtherProducers
    rows[at: index].perform(change, record, newest: newest(), at: record.offset, record.time)
    producerCount += rows[at: index].furtherProducers
    if rows[at: index].creator != creator {
      addStreams(-1, of: creator)
      addStreams(1, of: rows[at: index].creator)
    }
    // Remove the whole row, because the topic's name can be personal data.
    if change.action.effect == .delete, !rows[at: index].isDeletedWithForks {
      producerCount -= rows.remove(at: index).furtherProducers
    }
  }

  public func keepsTopic(_ row: DurableStream) -> Offset? { row.properties == nil ? nil : row.lastChange }

  /// Removes a stream whose messages were all before `first`, or one without messages that has not changed since.
  ///
  /// A stream does not outlive its messages, even if it is still read: it would look like an empty one.
  public mutating func forget(rowAt index: Int, before first: Offset, _ newest: (UnsafeRawBufferPointer) -> Offset)
    -> Bool
  {
    let last = rows.withKey(at: index, newest)
    guard (last > .zero ? last : rows[at: index].lastChange) < first else { return false }
    release(rows.remove(at: index))
    return true
  }

  public mutating func keep(_ half: ShardHalf) {
    var kept = rows
    kept.keep(half) { _, stream in release(stream) }
    rows = kept
  }

  /// Stops counting a stream that was removed.
  private mutating func release(_ stream: DurableStream) {
    addStreams(-1, of: stream.creator)
    producerCount -= stream.furtherProducers
  }

  // MARK: Quotas

  /// Whether the owner may create another stream.
  func hasRoom(for owner: Bytes) -> Bool {
    Quota.allows(
      createdBy[owner, default: 0] + 1, total: created + 1, of: StreamLimits.streams,
      for: owner.withUnsafeBytes(Owner.tier))
  }

  private mutating func addStreams(_ number: Int, of owner: Bytes?) {
    guard let owner else { return }
    created += number
    let sum = createdBy[owner, default: 0] + number
    createdBy[owner] = sum > 0 ? sum : nil
  }

  // MARK: Snapshots

  public func snapshot() -> (count: Int, item: (Int) -> StoredStream) {
    (count, { StoredStream(topic: rows.key(at: $0), stream: rows[at: $0]) })
  }

  public mutating func restore(_ item: StoredStream) -> Bool {
    guard item.topic.withUnsafeBytes({ rows.insert($0, default: item.stream).inserted }) else { return false }
    addStreams(1, of: item.stream.creator)
    producerCount += item.stream.furtherProducers
    return true
  }

  // Administrators list and delete streams as topics.

  public func list(into listing: inout OwnedListing) {}
  public func remove(_ selection: OwnedSelection) -> (count: Int, removal: Void) { (0, ()) }
}

extension DurableStream {
  fileprivate var furtherProducers: Int { max(0, producers.count - 1) }
}

/// An item of a snapshot.
public struct StoredStream: Sendable {
  public let topic: Bytes
  public var stream: DurableStream
}
