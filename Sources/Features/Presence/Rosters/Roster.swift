public import Core
internal import ShardAPI

extension Holding {
  /// A row that only rosters show. Without a key, it counts the subscribers of the topic.
  public init(
    inRosterOf topic: Topic, key: Bytes = Bytes(), value: Bytes = Bytes(), announces: Announcement, announcer: UInt8
  ) {
    self.init(kind: .roster, announces: announces, announcer: announcer, topic: topic, key: key, value: value)
  }

  /// A member that is in the roster of a topic, and also present on it. Its data is JSON on one line, or empty.
  public init(member name: Bytes, of topic: Topic, data: Bytes, announcer: UInt8) {
    self.init(kind: .rosterMember, announces: .presence, announcer: announcer, topic: topic, key: name, value: data)
  }

  /// The first level of the topic.
  public var application: String { String(topic.description.prefix { $0 != "/" }) }
}

extension RecordView {
  /// No client can forge this, because the key of a message begins with its owner.
  public var isFromRoster: Bool { Owner.isOfApplication(owner) }
}

extension ShardError {
  static let rosterTooLarge = feature(.presence, code: 1)
}

public enum RosterOperation: Coded {
  case list(Filter)
  /// The list with which a subscriber begins. `member` is its key, or empty.
  case start(Topic, member: Bytes)
  /// The messages of the round that begins with this change are stored.
  case published(String)
  /// The disk has no room for them.
  case diskFull(round: String)

  public static let blanks: [Self] = [
    .list(.blank), .start(.blank, member: Bytes()), .published(""), .diskFull(round: ""),
  ]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .list(let filter): c.kind(0, .list(c.value(filter)))
    case .start(let topic, let member):
      c.kind(1, .start(c.value(topic), member: c.bytes(member, atMost: PresenceLimits.keyBytes)))
    case .published(let id): c.kind(2, .published(c.changeID(id)))
    case .diskFull(let id): c.kind(3, .diskFull(round: c.changeID(id)))
    }
  }
}

public struct Roster: Coded {
  public static let blanks = [Roster(rows: [], offset: .zero)]

  /// Those of one topic are sorted by key. A row that announces its `presence` counts 1.
  public let rows: [Holding]
  /// The rows contain what was announced up to here, in the log of their shard.
  public let offset: Offset

  public var members: [Holding] { rows.filter { !$0.key.isEmpty } }

  public func coded(by c: Coder) -> Self {
    Self(
      rows: c.list(rows, atMost: PresenceLimits.rosterBytes / PresenceLimits.listedRowBytes), offset: c.value(offset))
  }
}

/// A row whose count has changed. That is 0 if the row has gone.
public struct RosterChange: Coded {
  public static let blanks = [RosterChange(id: "", row: .blank)]

  /// The idempotency key of its message.
  let id: String
  let row: Holding

  public func coded(by c: Coder) -> Self { Self(id: c.changeID(id), row: c.value(row)) }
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

extension Coder {
  /// It consists of three numbers.
  fileprivate func changeID(_ id: String) -> String { text(id, atMost: 64) }
}
