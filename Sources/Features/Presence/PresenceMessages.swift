public import Core
public import ShardAPI

extension FeatureTag {
  public static let presence = FeatureTag(4)
}

extension ShardRequest.Operation {
  public static func presence(_ question: TableQuestion) -> Self { .presence(.question(question), .repeated) }

  static func presence(_ operation: PresenceOperation, _ routing: FeatureRequest.Routing) -> Self {
    .feature(FeatureRequest(operation, routing))
  }
}

/// A request of an edge to the leader of a shard.
public enum PresenceOperation: FeatureValue {
  /// Rows of the edge that have changed.
  case report([Holding])
  case question(TableQuestion)
  case roster(RosterOperation)

  public static let feature = FeatureTag.presence
  public static let blanks: [Self] = [.report([]), .question(.blank), .roster(.blank)]

  public var isBulk: Bool { if case .question(.members) = self { true } else { false } }
  /// Counts as a read, because the services charge for announcements when a client enters.
  public var effect: FeatureEffect { .reads }
  public var home: RequestHome? {
    switch self {
    case .roster(.published), .roster(.diskFull): .sameShard
    default: nil
    }
  }

  public var requiredAccess: RequiredAccess {
    switch self {
    case .question(.members(let request)): .subscribe(request.filters)
    case .question(.summarize(let topics)): .subscribe(topics.map { Filter($0) })
    case .question(.totals): .subscribe([try! Filter("#")])
    case .roster(.list(let filter)): .subscribe([filter])
    case .roster(.start(let topic, _)): .subscribe([Filter(topic)])
    case .report, .question(.count), .question(.page), .roster(.published), .roster(.diskFull): .node
    }
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .report(let rows): c.kind(0, .report(c.list(rows, atMost: PresenceLimits.reportRows)))
    case .question(let question): c.kind(1, .question(c.value(question)))
    case .roster(let operation): c.kind(2, .roster(c.value(operation)))
    }
  }
}

/// A question that a leader can answer from its `HoldingTable` alone.
public enum TableQuestion: Coded {
  case members(PresenceListRequest)
  case count(CountQuestions)
  /// How many channels, shard channels and patterns have subscribers. The answer is these three `counts`.
  case totals
  case page(Listing)
  case summarize([Topic])

  public static let blanks: [Self] = [.members(.blank), .count(.blank), .totals, .page(.blank), .summarize([])]

  public func coded(by c: Coder) -> Self {
    switch self {
    case .members(let request): c.kind(0, .members(c.value(request)))
    case .count(let questions): c.kind(1, .count(c.value(questions)))
    case .totals: c.kind(2, self)
    case .page(let listing): c.kind(3, .page(c.value(listing)))
    case .summarize(let topics): c.kind(4, .summarize(c.elements(topics)))
    }
  }
}

/// A leader's answer to a `PresenceOperation`.
public enum PresenceAnswer: FeatureValue {
  case done(rejected: [Rejection])
  case members(PresenceList)
  /// One for each question.
  case counts([Int])
  /// Without `next`, this shard has no more.
  case page([HoldingSummary], next: Listing?)
  case roster(Roster)

  public static let feature = FeatureTag.presence
  public static let blanks: [Self] = [
    .done(rejected: []), .members(.blank), .counts([]), .page([], next: nil), .roster(.blank),
  ]

  public var isBulk: Bool {
    switch self {
    case .members, .page: true
    case .done, .counts, .roster: false
    }
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .done(let rejected): c.kind(0, .done(rejected: c.elements(rejected)))
    case .members(let list): c.kind(1, .members(c.value(list)))
    case .counts(let counts):
      c.kind(2, .counts(c.list(counts, atMost: PresenceLimits.messageEntries, blank: 0, c.count)))
    case .page(let found, let next): c.kind(3, .page(c.elements(found), next: c.optional(next)))
    case .roster(let roster): c.kind(4, .roster(c.value(roster)))
    }
  }
}

/// What a leader sends to an edge without a request.
public enum PresencePush: FeatureValue {
  case change(PresenceChange)
  /// Tells the edge on the leader's node what to publish.
  case round([RosterChange])

  public static let feature = FeatureTag.presence
  public static let blanks: [Self] = [.change(.blank), .round([])]

  public var pushedBytes: Int {
    guard case .change(let change) = self else { return 0 }
    return change.joined.reduce(change.topic.bytes.count) { $0 + $1.id.count + $1.data.count + 32 }
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .change(let change): c.kind(0, .change(c.value(change)))
    case .round(let changes): c.kind(1, .round(c.list(changes, atMost: PresenceLimits.changesPerRound)))
    }
  }
}

/// A row of a report for which the leader has no room.
public struct Rejection: Coded {
  enum Reason: UInt8 { case topicFull, shardFull }

  public static let blanks = [Self(index: 0, reason: .topicFull)]

  let index: Int
  let reason: Reason

  public func coded(by c: Coder) -> Self { Self(index: c.count(index), reason: c.choice(reason)) }
}

/// Asks for the next page of the rows of one kind.
public struct Listing: Coded {
  public static let blanks = [Listing(kind: .channel)]

  let kind: Holding.Kind
  /// For the names of channels.
  var glob: Glob?
  /// For the topics of rosters.
  var prefix = Bytes()
  /// The leader of this term has yet to examine the rows below `remaining`. Any other leader starts again.
  var term: UInt64 = 0
  var remaining = Int.max

  public func coded(by c: Coder) -> Self {
    Self(
      kind: c.choice(kind), glob: c.optional(glob), prefix: c.bytes(prefix, atMost: Topic.maximumLength),
      term: c.number(term), remaining: c.count(remaining))
  }
}

/// The subscribers of a channel or a pattern, and the number of members on its topic.
public struct HoldingSummary: Coded {
  public static let blanks = [Self(row: .blank, members: 0)]

  let row: Holding
  public let members: Int

  public var topic: Topic { row.topic }
  public var subscribers: Int { row.count }

  public func coded(by c: Coder) -> Self { Self(row: c.value(row), members: c.count(members)) }
}

extension Coder {
  func count(_ count: Int) -> Int { Int(number(UInt32(clamping: count))) }
  func elements<T: Coded>(_ elements: [T]) -> [T] { list(elements, atMost: PresenceLimits.messageEntries) }
}
