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
  /// Whether the record is a roster's announcement. A client cannot forge one, because the node begins each message's
  /// key with its owner.
  public var isFromRoster: Bool { Owner.isOfApplication(owner) }
}

extension ShardError {
  static let rosterTooLarge = feature(.presence, code: 1)
}

/// An edge's request for a roster, or its report about publishing a round. See `RosterRounds`.
public enum RosterOperation: Coded {
  case list(Filter)
  /// Requests the roster with which a new subscriber begins. `member` is the subscriber's own key, or empty.
  case start(Topic, member: Bytes)
  /// The messages of the round that begins with this change are stored.
  case published(String)
  /// The messages of this round cannot be stored, because the disk is full.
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

/// The announced rows of one or more topics at an offset of the log, such as a Pusher channel's members.
public struct Roster: Coded {
  public static let blanks = [Roster(rows: [], offset: .zero)]

  /// The rows of one topic are sorted by key. A row that announces only `presence` has the count 1.
  public let rows: [Holding]
  /// The rows reflect all announcements up to this offset in their shard's log.
  public let offset: Offset

  public var members: [Holding] { rows.filter { !$0.key.isEmpty } }

  public func coded(by c: Coder) -> Self {
    Self(
      rows: c.list(rows, atMost: PresenceLimits.rosterBytes / PresenceLimits.listedRowBytes), offset: c.value(offset))
  }
}

/// A row whose count has changed. The new count is 0 if the row was removed.
public struct RosterChange: Coded {
  public static let blanks = [RosterChange(id: "", row: .blank)]

  /// The idempotency key of its message.
  let id: String
  let row: Holding

  public func coded(by c: Coder) -> Self { Self(id: c.changeID(id), row: c.value(row)) }
}

/// The message with which a protocol announces a `RosterChange` to subscribers.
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
  /// A change's ID consists of three numbers, so 64 bytes are enough.
  fileprivate func changeID(_ id: String) -> String { text(id, atMost: 64) }
}
