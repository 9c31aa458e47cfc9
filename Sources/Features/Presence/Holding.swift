public import Core
internal import ShardAPI

/// One row of presence state: something that connected clients hold, such as a membership, a watch or a subscription,
/// with the number of clients that hold it. Edges report these rows to shard leaders, which merge them.
public struct Holding: Sendable {
  enum Kind: UInt8, CaseIterable {
    /// The key is the member's name, and the value its data.
    case member
    /// A watch of a topic's members. Each time it is reported, the edge receives all members, and then their changes.
    case watch
    /// A row that appears only in a `Roster`.
    case roster
    case channel, shardChannel
    /// The key is a `Glob`, and the value a filter that covers it. Every shard has all patterns.
    case pattern
    /// A member that entered through a protocol with rosters.
    case rosterMember

    /// The leader's table for this kind. Edges report the two kinds of member separately, because their grace periods
    /// differ, but the leader merges them into one row.
    var section: Int { Int((self == .rosterMember ? .member : self).rawValue) }
    var isMember: Bool { self == .member || self == .rosterMember }

    var grace: Grace {
      switch self {
      case .channel, .shardChannel, .pattern: .counts
      case .roster, .rosterMember: .rosters
      case .member, .watch: .members
      }
    }
  }

  /// Which changes of the row become messages in the log.
  public enum Announcement: UInt8, Sendable {
    case nothing
    /// A message when the row gets its first holder, and when it loses its last.
    case presence
    /// A message with the number of holders, at most about once a second.
    case count
  }

  let kind: Kind
  public var announces = Announcement.nothing
  /// Selects one of `RosterService.announcers`.
  public var announcer: UInt8 = 0
  public let topic: Topic
  public private(set) var key = Bytes()
  public internal(set) var value = Bytes()
  /// The number of holders. It is a total and never a difference, so a report can safely be repeated.
  public internal(set) var count = 0
  var since = WallTime.blank
  /// Whose share of the quota the row uses, if this report is its first.
  var owner = Owner.implicit

  /// Identifies the row among those of its kind. A zero byte separates topic and key, because no topic contains one.
  var name: Bytes {
    kind == .pattern ? key : key.isEmpty ? topic.bytes : Bytes(joining: [topic.bytes, Bytes([0]), key])
  }
  var byteCount: Int { topic.bytes.count + key.count + value.count + owner.bytes.count }

  /// The approximate memory that the row takes on the edge and the leader. A protocol reserves this for its client.
  public var memory: Int { 1024 + 3 * byteCount }

  func counting(_ count: Int) -> Holding {
    var counted = self
    counted.count = count
    return counted
  }
}

extension Holding: Coded {
  public static let blanks = [Holding(kind: .member, topic: .blank)]

  public func coded(by c: Coder) -> Self {
    let kind = c.choice(kind)
    // Members are sent on as text.
    func field(_ bytes: Bytes, _ limit: Int) -> Bytes {
      kind.isMember ? c.text(bytes, atMost: limit) : c.bytes(bytes, atMost: limit)
    }
    return Self(
      kind: kind, announces: c.choice(announces), announcer: c.number(announcer), topic: c.value(topic),
      key: field(key, PresenceLimits.keyBytes), value: field(value, PresenceLimits.valueBytes), count: c.count(count),
      since: c.value(since), owner: c.value(owner))
  }
}

/// The grace periods for which a leader keeps the rows of an edge that has disconnected, from shortest to longest.
enum Grace: Int, CaseIterable {
  case counts, rosters, members

  var span: TimeSpan {
    switch self {
    // Short, because Redis publishers wait for their counts. An edge that is alive reconnects sooner.
    case .counts: .seconds(1)
    // The clients of a dead edge usually connect to another one in this time, and then nothing is announced.
    case .rosters: .seconds(5)
    case .members: PresenceLimits.grace
    }
  }
}

extension ByteKeyTable {
  subscript(named name: Bytes, scope: UInt32 = 0) -> Value? {
    get { name.withUnsafeBytes { index(of: $0, scope: scope) }.map { self[at: $0] } }
    set {
      guard let newValue else { return name.withUnsafeBytes { _ = remove($0, scope: scope) } }
      let index = name.withUnsafeBytes { insert($0, scope: scope, default: newValue).index }
      self[at: index] = newValue
    }
  }

  subscript(holding: Holding) -> Value? {
    get { self[named: holding.name, UInt32(holding.kind.rawValue)] }
    set { self[named: holding.name, UInt32(holding.kind.rawValue)] = newValue }
  }

  var last: Value? { isEmpty ? nil : self[at: count - 1] }
}
