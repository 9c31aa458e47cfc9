public import Core
public import ShardAPI

extension FeatureTag {
  public static let rosters = FeatureTag(30)
}

extension ShardError {
  static let rosterTooLarge = feature(.rosters, code: 1)
}

public struct ReportedEntry: ReportedRow {
  public static let blanks = [ReportedEntry(entry: .blank)]

  let entry: RosterEntry

  public var key: Bytes { entry.name }
  public var kind: UInt32 { 0 }
  public var byteCount: Int { entry.byteCount }

  public func belongs(to half: ShardHalf) -> Bool { half.has(topic: entry.topic.bytes) }
  public func coded(by c: Coder) -> Self { Self(entry: c.value(entry)) }
}

public enum RosterOperation: FeatureValue {
  case report(Report<ReportedEntry>)
  case list(Filter)
  /// The list with which a subscriber begins. `member` is its key, or empty.
  case start(Topic, member: Bytes)
  case summarize([Topic])
  case search(prefix: Bytes, from: RosterPlace?)
  /// The messages of the round that begins with this change are stored.
  case published(String)

  public static let feature = FeatureTag.rosters
  public static let blanks: [Self] = [
    .report(.blank), .list(.blank), .summarize([]), .published(""), .start(.blank, member: Bytes()),
    .search(prefix: Bytes(), from: nil),
  ]

  /// `RosterService.enter` charges for the messages.
  public var effect: FeatureEffect { .reads }
  public var home: RequestHome? { if case .published = self { .sameShard } else { nil } }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .report(let report): c.kind(0, .report(c.value(report)))
    case .list(let filter): c.kind(1, .list(c.value(filter)))
    case .summarize(let topics): c.kind(2, .summarize(c.rows(topics)))
    case .published(let id): c.kind(3, .published(c.changeID(id)))
    case .start(let topic, let member):
      c.kind(4, .start(c.value(topic), member: c.bytes(member, atMost: RosterLimits.keyBytes)))
    case .search(let prefix, let place):
      c.kind(5, .search(prefix: c.bytes(prefix, atMost: Topic.maximumLength), from: c.optional(place)))
    }
  }
}

public enum RosterAnswer: FeatureValue {
  case done
  case roster(Roster)
  case summaries([RosterSummary], next: RosterPlace?)

  public static let feature = FeatureTag.rosters
  public static let blanks: [Self] = [.done, .roster(Roster(rows: [], offset: .zero)), .summaries([], next: nil)]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .done: c.kind(0, .done)
    case .roster(let roster): c.kind(1, .roster(Roster(rows: c.rows(roster.rows), offset: c.value(roster.offset))))
    case .summaries(let summaries, let next): c.kind(2, .summaries(c.rows(summaries), next: c.optional(next)))
    }
  }
}

/// Tells the edge on the leader's node what to publish.
public struct RosterRound: FeatureValue {
  public static let feature = FeatureTag.rosters
  public static let blanks = [RosterRound(changes: [])]

  let changes: [RosterChange]

  public func coded(by c: Coder) -> Self { Self(changes: c.list(changes, atMost: RosterLimits.changesPerRound)) }
}

extension RosterEntry: Coded {
  public static let blanks = [RosterEntry(kind: 0, topic: .blank, announces: .nothing)]

  public func coded(by c: Coder) -> Self {
    Self(
      kind: c.number(kind), topic: c.value(topic), key: c.bytes(key, atMost: RosterLimits.keyBytes),
      value: c.bytes(value, atMost: RosterLimits.valueBytes), announces: c.choice(announces))
  }
}

extension RosterRow: Coded {
  public static let blanks = [RosterRow(entry: .blank, count: 0)]

  public func coded(by c: Coder) -> Self { Self(entry: c.value(entry), count: c.holders(count)) }
}

extension RosterChange: Coded {
  public static let blanks = [RosterChange(id: "", row: .blank, before: 0)]

  public func coded(by c: Coder) -> Self { Self(id: c.changeID(id), row: c.value(row), before: c.holders(before)) }
}

extension RosterSummary: Coded {
  public static let blanks = [RosterSummary(topic: .blank, members: 0, subscribers: 0)]

  public func coded(by c: Coder) -> Self {
    Self(topic: c.value(topic), members: c.holders(members), subscribers: c.holders(subscribers))
  }
}

extension RosterPlace: Coded {
  public static let blanks = [RosterPlace(term: 0, remainingRows: 0)]

  public func coded(by c: Coder) -> Self {
    Self(term: c.number(term), remainingRows: Int(c.number(UInt32(clamping: remainingRows))))
  }
}

extension Coder {
  fileprivate func holders(_ count: Int) -> Int { Int(number(UInt32(clamping: count))) }
  /// It consists of three numbers.
  fileprivate func changeID(_ id: String) -> String { text(id, atMost: 64) }

  fileprivate func rows<Element: Coded>(_ rows: [Element]) -> [Element] {
    list(rows, atMost: RosterLimits.answerBytes / RosterLimits.rowBytes)
  }
}
