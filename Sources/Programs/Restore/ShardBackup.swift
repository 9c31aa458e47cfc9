internal import Access
internal import Presence
internal import Consumers
public import Core
internal import FeatureKit
internal import MQTTSessions
internal import ManagedAccess
internal import Shard
internal import ConsumerGroups
internal import Streams
internal import Webhooks

/// Why a backup cannot be restored, as a sentence for the operator.
public struct RestoreError: Error, CustomStringConvertible {
  public let description: String

  public init(_ description: String) { self.description = description }
}

/// One shard of a backup: its state at one offset, and the messages up to there.
public final class ShardBackup {
  /// Leaves room for the offsets of a restore, within the 48 bits that MQTT sessions store.
  static let maximumOffset: UInt64 = 1 << 47

  let id: ShardID
  let state: ShardState
  /// Retention had deleted all messages up to this offset.
  let start: Offset
  private let nextPart: () throws -> Bytes?
  private var part = Bytes()
  private var position = 0
  private var last = Offset.zero
  /// The offset of the newest message that each filter matches, as far as it was needed.
  private var newestMatch: [Filter: Offset] = [:]

  /// `nextPart` returns the records in order, in parts that end with a record, and then nil.
  public convenience init(
    _ id: ShardID, snapshot: Bytes, expiry: Bytes, start: Offset, nextPart: @escaping () throws -> Bytes?
  )
    throws(RestoreError)
  {
    var state: ShardState
    do {
      state = try ShardState(snapshot: snapshot, tables: .restorable)
      state.expire(as: try Expiry(decoding: expiry))
    } catch {
      throw RestoreError("shard \(id): \(error)")
    }
    try self.init(id, state: state, start: start, nextPart: nextPart)
  }

  init(_ id: ShardID, state: ShardState, start: Offset, nextPart: @escaping () throws -> Bytes?) throws(RestoreError) {
    self.id = id
    self.state = state
    self.start = max(start, min(state.expiry.starts.min() ?? .zero, state.applied))
    self.nextPart = nextPart
    guard start <= state.applied, state.applied.value < ShardBackup.maximumOffset else {
      throw RestoreError("shard \(id) has invalid offsets")
    }
  }

  /// The newest settings of the cluster that the shard knew.
  public var settings: ClusterSettings? { state.settings }

  /// Returns the next message, which is valid until the next call.
  func next() throws -> RecordView? {
    while true {
      while position == part.count {
        guard let bytes = try nextPart() else { return nil }
        part = bytes
        position = 0
      }
      let record = RecordView(trusting: part.readPointer + position)
      guard
        case .valid(let length) = RecordView.check(
          UnsafeRawBufferPointer(start: record.start, count: part.count - position)), record.kind == .record,
        record.offset > last
      else { throw RestoreError("shard \(id) has an invalid message after offset \(last)") }
      position += length
      last = record.offset
      // The last page of a shard can reach beyond its state.
      guard last > start, last <= state.applied else { continue }
      guard !state.visibility.isOfOtherShard(record) else { continue }
      if state.needsOnDisk(record), !state.visibility.isIncomplete(last) { return record }
    }
  }

  /// Retention had deleted the messages of the topic up to this offset.
  func start(of topic: UnsafeRawBufferPointer) -> Offset { max(start, state.floor(of: topic)) }

  /// Whether there are messages after `offset` that match, or may have been before retention deleted them.
  func hasMessages(matching filter: Filter, after offset: Offset) -> Bool {
    guard offset < state.applied else { return false }
    if let newest = newestMatch[filter] { return newest > offset }
    var search = TopicSearch(for: .heads(atMost: 1), matching: [filter])
    _ = search.advance(in: state.topics)
    let heads = search.heads
    let newest = (heads + (filter.hasWildcard || heads.isEmpty ? [state.newestForgotten] : [])).max() ?? .zero
    if filter.hasWildcard { newestMatch[filter] = newest }
    return newest > offset
  }
}

extension Bytes {
  var recordOffset: Offset { withUnsafeBytes { RecordView(trusting: $0.baseAddress.unsafelyUnwrapped).offset } }

  func restamped(_ offset: Offset, previous: Offset) -> Bytes {
    var copy = ByteBuffer(capacity: count)
    copy.append(self)
    let old = RecordView(trusting: copy.readPointer)
    let stamp = RecordStamp(offset: offset, previous: previous, time: old.time, term: old.term)
    copy.withUnsafeMutableBytes { stamp.stamp($0.baseAddress.unsafelyUnwrapped) }
    return copy.freeze()
  }
}

extension FeatureTables {
  /// The tables that a restore can move to other shards and offsets. A backup with any other one is refused.
  static var restorable: FeatureTables {
    FeatureTables([
      EdgeList.self, ConsumerTable.self, SessionTable.self, GroupTable.self, StreamTable.self, WebhookTable.self,
      ListTable<StoredRevocation>.self, ListTable<Device>.self, ListTable<Sighting>.self, RosterTable.self,
    ])
  }
}
