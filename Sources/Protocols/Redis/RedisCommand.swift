internal import Core

/// The commands that Tidings knows.
enum RedisCommand: String {
  case publish, spublish, subscribe, psubscribe, ssubscribe, unsubscribe, punsubscribe, sunsubscribe, pubsub
  case hello, auth, grant, ping, echo, quit, reset, select, client, info, config, cluster

  @inline(__always) init?(_ request: RedisRequest) {
    let name = request[0]
    // Nearly all commands are PUBLISH. Setting the bit 0x20 turns an upper-case letter into lower case.
    if name.byteCount == 7, name.bigEndian(UInt32.self, at: 0) | 0x2020_2020 == 0x7075_626c,
      name.bigEndian(UInt32.self, at: 3) | 0x2020_2020 == 0x6c69_7368
    {
      self = .publish
    } else {
      self.init(rawValue: request.keyword(0))
    }
  }

  /// How many arguments follow the name.
  var arguments: ClosedRange<Int> {
    switch self {
    case .publish, .spublish: 2...2
    case .echo, .select, .grant: 1...1
    case .reset: 0...0
    case .subscribe, .psubscribe, .ssubscribe, .pubsub, .auth, .client, .config, .cluster: 1...Int.max
    case .unsubscribe, .punsubscribe, .sunsubscribe, .hello, .ping, .quit, .info: 0...Int.max
    }
  }

  var hasSubcommands: Bool { self == .pubsub || self == .client || self == .config || self == .cluster }

  var isAllowedBeforeSignIn: Bool { self == .hello || self == .auth || self == .quit || self == .reset }

  /// In RESP2, a subscriber could not tell other replies from messages.
  var isAllowedWhileSubscribed: Bool {
    change != nil || self == .grant || self == .ping || self == .quit || self == .reset
  }

  /// What the command does with subscriptions.
  var change: (kind: SubscriptionKind, isAdding: Bool)? {
    switch self {
    case .subscribe, .unsubscribe: (.channel, self == .subscribe)
    case .psubscribe, .punsubscribe: (.pattern, self == .psubscribe)
    case .ssubscribe, .sunsubscribe: (.shardChannel, self == .ssubscribe)
    default: nil
    }
  }
}

enum SubscriptionKind { case channel, shardChannel, pattern }
