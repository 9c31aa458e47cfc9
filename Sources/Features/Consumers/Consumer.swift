public import Core
public import ShardAPI

/// Reads and changes durable consumers. A consumer is a named cursor with filters. The hash of its name selects the
/// shard that stores it, regardless of its filters. All names begin with their `Owner`.
public enum ConsumerOperation: Sendable {
  case show(name: String)
  /// Creates the consumer if it does not exist, and returns the consumer.
  case open(name: String, filters: [Filter], cursor: Cursor)
  /// Moves the cursor. It moves back only with `reset`, which also replaces `Cursor.known`.
  case acknowledge(name: String, cursor: Cursor, reset: Bool)
  case delete(name: String)
}

/// A durable consumer.
public struct Consumer: Sendable, Hashable {
  /// The maximum length of the name that a client chooses, and of the stored name, which begins with the owner.
  public static let maximumChosenNameLength = 128
  public static let maximumNameLength = Owner.prefixLength + maximumChosenNameLength
  /// The maximum number of filters.
  public static let maximumFilters = 256

  public var name: String
  public var filters: [Filter]
  public var cursor: Cursor
  public var created: WallTime
  public var updated: WallTime
  public var anonymousAccount: AccountID?

  public init(
    name: String, filters: [Filter], cursor: Cursor, created: WallTime, updated: WallTime,
    anonymousAccount: AccountID? = nil
  ) {
    self.name = name
    self.filters = filters
    self.cursor = cursor
    self.created = created
    self.updated = updated
    self.anonymousAccount = anonymousAccount
  }

  /// The approximate memory that the consumer needs. It leaves out the cursor, so that an acknowledgement cannot exceed
  /// a quota.
  public var byteCount: Int { filters.reduce(256 + name.utf8.count) { $0 + 64 + $1.bytes.count } }
}

public typealias ConsumerReply = FeatureAnswer<Consumer>

extension FeatureTag {
  public static let consumers = FeatureTag(1)
}

extension ShardError {
  public static let noSuchConsumer = feature(.consumers, code: 1)
  /// There is a consumer with this name, but it has other filters.
  public static let consumerDiffers = feature(.consumers, code: 2)
}

extension ShardRequest.Operation {
  public static func consumer(_ operation: ConsumerOperation) -> Self {
    .feature(FeatureRequest(operation, .forClient))
  }
}

extension OwnedItem {
  /// Nil for items of other kinds.
  public var consumer: Consumer? { try? Consumer(decoding: detail) }
}

extension ConsumerOperation: FeatureValue {
  public static let feature = FeatureTag.consumers
  public static let blanks: [Self] = [
    .show(name: ""), .open(name: "", filters: [], cursor: .blank), .acknowledge(name: "", cursor: .blank, reset: false),
    .delete(name: ""),
  ]

  static let wording = RequiredAccess.Wording(
    notUser: "Only signed-in users can use durable consumers.",
    notOwner: "You need the permission 'admin' to access another user's consumers.")

  public var home: RequestHome? {
    switch self {
    case .show(let name), .open(let name, _, _), .acknowledge(let name, _, _), .delete(let name):
      .name(Bytes(name))
    }
  }

  public var requiredAccess: RequiredAccess {
    switch self {
    case .open(let name, let filters, _): .owner(of: Bytes(name), reading: filters, Self.wording)
    case .show(let name), .acknowledge(let name, _, _), .delete(let name):
      .owner(of: Bytes(name), reading: [], Self.wording)
    }
  }

  public var effect: FeatureEffect {
    switch self {
    case .show: .reads
    case .open, .acknowledge(_, _, reset: true): .writes
    case .acknowledge, .delete: .releases
    }
  }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .show(let name): c.kind(0, .show(name: c.name(name)))
    case .open(let name, let filters, let cursor):
      c.kind(1, .open(name: c.name(name), filters: c.filters(filters), cursor: c.value(cursor)))
    case .acknowledge(let name, let cursor, let reset):
      c.kind(2, .acknowledge(name: c.name(name), cursor: c.value(cursor), reset: c.flag(reset)))
    case .delete(let name): c.kind(3, .delete(name: c.name(name)))
    }
  }
}

extension Consumer: FeatureValue {
  public static let feature = FeatureTag.consumers
  public static let blanks = [Consumer(name: "", filters: [], cursor: .blank, created: .blank, updated: .blank)]

  public func coded(by c: Coder) -> Self {
    Self(
      name: c.name(name), filters: c.filters(filters), cursor: c.value(cursor), created: c.value(created),
      updated: c.value(updated), anonymousAccount: c.anonymousAccount(anonymousAccount))
  }
}

extension Coder {
  fileprivate func name(_ name: String) -> String { text(name, atMost: Consumer.maximumNameLength) }
  fileprivate func filters(_ filters: [Filter]) -> [Filter] { list(filters, atMost: Consumer.maximumFilters) }
}
