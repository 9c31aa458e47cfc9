public import Core
internal import ShardAPI

public enum RosterLimits {
  public static let keyBytes = 256
  public static let valueBytes = 4096
  /// About the size of a list, and of the summaries of all shards together. A larger one is refused.
  static let answerBytes = 4 << 20
  static let changesPerRound = 256
  /// The rows that a leader examines for one request of a search.
  static let rowsPerStep = 1024
  /// Questions that wait at a leader. Further ones are refused.
  static let waitingQuestions = 16_384
  /// What a row or a summary counts besides its texts.
  static let rowBytes = 32
}

/// What a client holds in the roster of a topic. Entries with the same topic and key are one row.
public struct RosterEntry: Sendable {
  /// Which changes of the row become messages.
  public enum Announcement: UInt8, Sendable {
    case nothing
    /// That it has got its first holder, or lost its last one.
    case presence
    /// The number of its holders, at most about once a second.
    case count
  }

  /// Selects one of `RosterService.announcers`.
  public let kind: UInt8
  public let topic: Topic
  /// The member; empty for the row that counts the topic's subscribers.
  public let key: Bytes
  public let value: Bytes
  public let announces: Announcement

  public init(kind: UInt8, topic: Topic, key: Bytes = Bytes(), value: Bytes = Bytes(), announces: Announcement) {
    self.kind = kind
    self.topic = topic
    self.key = key
    self.value = value
    self.announces = announces
  }

  /// About what the tables of an edge and a leader need for it. A protocol reserves this for its client.
  public var memory: Int { 1024 + 3 * byteCount }

  var byteCount: Int { RosterLimits.rowBytes + topic.bytes.count + key.count + value.count }
  var name: Bytes { topic.key(ofMember: key) }

  /// Many users can hold a row, so the first level of its topic pays for it. Members have a share of their own, because
  /// the other rows can come from clients that have proved nothing.
  var owner: Owner {
    let level = topic.description.prefix { $0 != "/" }
    return Owner(Self.ownerPrefix + (key.isEmpty ? "subscribers:" : "members:") + level) ?? .implicit
  }

  fileprivate static let ownerPrefix = "roster-"
}

extension RecordView {
  /// No client can forge this, because the key of a message begins with its owner.
  public var isFromRoster: Bool { key.starts(with: RosterEntry.ownerPrefix.utf8) }
}

public struct RosterRow: Sendable {
  let entry: RosterEntry
  /// Its holders. A row that announces its `presence` counts 1.
  public let count: Int

  public var topic: Topic { entry.topic }
  public var key: Bytes { entry.key }
  public var value: Bytes { entry.value }

  func precedes(_ other: RosterRow) -> Bool {
    topic == other.topic ? key.precedes(other.key) : topic.bytes.precedes(other.topic.bytes)
  }
}

public struct Roster: Sendable {
  /// Sorted by topic and key.
  public let rows: [RosterRow]
  /// The rows contain what was announced up to here, in the log of their shard.
  public let offset: Offset

  public var members: [RosterRow] { rows.filter { !$0.key.isEmpty } }
}

/// The numbers of a roster that is not empty.
public struct RosterSummary: Sendable {
  public let topic: Topic
  public let members: Int
  public let subscribers: Int

  var byteCount: Int { RosterLimits.rowBytes + topic.bytes.count }
}

/// Where a search continues. Another leader has another order, and begins again.
public struct RosterPlace: Sendable {
  let term: UInt64
  let remainingRows: Int
}

/// A change of a row's `count`, which is 0 if there is no row.
public struct RosterChange: Sendable {
  /// The idempotency key of its message.
  let id: String
  let row: RosterRow
  public let before: Int

  public var after: Int { row.count }
  public var topic: Bytes { row.topic.bytes }
  public var key: Bytes { row.key }
  public var value: Bytes { row.value }
}

/// What a protocol makes of a change.
public struct RosterMessage {
  let topic, type, properties, payload: Bytes

  public init(topic: Bytes, type: Bytes = Bytes(), properties: Bytes = Bytes(), payload: Bytes) {
    self.topic = topic
    self.type = type
    self.properties = properties
    self.payload = payload
  }
}
