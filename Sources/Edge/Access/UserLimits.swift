internal import Core

/// How much an account may use on each node. Nil means unlimited.
public struct UserLimits: Hashable, Sendable {
  /// The highest number of connections or messages that can be set.
  static let highest = 1_000_000_000

  public let connections: Int?
  /// The messages that the user may publish.
  public let messages: Rate?
  /// The bytes that the user may make the cluster write to its logs.
  public let writes: Rate?
  /// Whether the operator has decided about `writes`, if only with `writes unlimited`.
  public let hasWritesRule: Bool

  /// If several limits are of one kind, the highest counts, because rules only add.
  public init(_ limits: [UserLimit] = []) {
    var connections: [Int] = []
    var messages: [Int] = []
    var writes: [Rate] = []
    for limit in limits {
      switch limit {
      case .connections(let count): connections.append(count)
      case .messages(let count): messages.append(count)
      case .writes(let rate): if let rate { writes.append(rate) }
      }
    }
    self.connections = connections.max()
    self.messages = messages.max().map { Rate($0, per: .second) }
    self.writes =
      limits.contains(.writes(nil)) ? nil : writes.max { ($0.perSecond, $0.amount) < ($1.perSecond, $1.amount) }
    hasWritesRule = !writes.isEmpty || limits.contains(.writes(nil))
  }

  /// The limits as a rule would give them.
  public var all: [UserLimit] {
    [connections.map(UserLimit.connections), messages.map { .messages($0.amount) }, writes.map { .writes($0) }]
      .compactMap(\.self)
  }
}

/// The limits that a client shares with all clients that have the same value of a claim.
public struct SharedLimits: Hashable, Sendable {
  public let claim: String
  /// Nil if the client's claim is missing, is not a string, or lists several values. All such clients share one account,
  /// so that a mistake in a token never lifts a limit.
  public let value: String?
  public let limits: UserLimits

  /// The name of the account, such as `org=acme`.
  public var account: String { "\(claim)=\(value ?? "(none)")" }
}

/// One limit, as a rule or a token gives it.
public enum UserLimit: Hashable, Sendable, CustomStringConvertible {
  case connections(Int)
  /// Messages that the user may publish in a second.
  case messages(Int)
  /// Nil: unlimited.
  case writes(Rate?)

  /// Parses `100MiB/day` or `unlimited`.
  init?(writes text: String) {
    guard text != "unlimited" else {
      self = .writes(nil)
      return
    }
    let parts = text.split(separator: "/", omittingEmptySubsequences: false).map(String.init)
    guard parts.count == 2, let bytes = try? ByteSize.parse(parts[0]), bytes > 0,
      let period = Rate.Period(rawValue: parts[1])
    else { return nil }
    self = .writes(Rate(bytes, per: period))
  }

  public var description: String {
    switch self {
    case .connections(let count): "connections \(count)"
    case .messages(let count): "messages \(count)/s"
    case .writes(let rate?): "writes \(ByteSize.text(rate.amount))/\(rate.period.rawValue)"
    case .writes(nil): "writes unlimited"
    }
  }
}

/// The size of a token bucket: an amount that can be used at once, and that refills evenly over a period.
public struct Rate: Hashable, Sendable {
  public enum Period: String, Sendable {
    case second = "s"
    case minute = "min"
    case hour = "h"
    case day

    public var seconds: Double {
      switch self {
      case .second: 1
      case .minute: 60
      case .hour: 3600
      case .day: 86_400
      }
    }
  }

  public let amount: Int
  public let period: Period

  public init(_ amount: Int, per period: Period) {
    self.amount = amount
    self.period = period
  }

  var perSecond: Double { Double(amount) / period.seconds }
}
