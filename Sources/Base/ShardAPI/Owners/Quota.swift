/// Divides a capacity, so that some clients cannot use up what the others need.
///
/// Take a table with room for 16,000 rows:
///
/// - One user must not fill it, so a user can have 10 %: 1,600 rows. All anonymous clients together can have 50 %. An
///   application stands for many clients, and has no such limit.
/// - Ten users could still fill it. So when more than 75 % is in use, an owner can grow only to 0.1 %: 16 rows. Large
///   owners keep their rows, and a new owner still gets its first rows.
/// - Hundreds of new owners could fill the rest. So only the operator's servers can use the last 6.25 %: 1,000 rows.
///
/// Where anonymous clients are told apart by their addresses, the second step also applies inside their half.
///
/// The static functions apply this rule to any number. An instance also counts what each owner has in one table. Each
/// decision depends only on what the table contains, so all replicas agree, and a snapshot need not store the quota.
public struct Quota: Sendable {
  /// A number of entries and their size. In a change, each can be negative.
  public struct Amount: Equatable, Sendable {
    public var count: Int
    public var bytes: Int

    public init(count: Int = 0, bytes: Int = 0) {
      self.count = count
      self.bytes = bytes
    }

    static func + (a: Amount, b: Amount) -> Amount { Amount(count: a.count + b.count, bytes: a.bytes + b.bytes) }
  }

  /// The kind of an owner, which decides how much of a capacity the owner can have.
  public enum Tier: Sendable {
    case user, anonymous
    /// The state that many clients of one application hold together.
    case application
    /// A client that the operator has named as a server, or any client of a node without access control.
    case server
  }

  private let capacity: Amount
  /// What an entry takes in memory besides its bytes.
  private let entryBytes: Int
  /// A third limit, on the bytes and the entries together. A split can lower it below what the table contains. The
  /// table then cannot grow.
  public var memory = MemoryLimit.unlimited
  public private(set) var total = Amount()
  /// For lookups only. It does not contain the implicit owner.
  private var held: [Owner: Amount] = [:]

  public init(count: Int, bytes: Int = .max, entryBytes: Int = 0) {
    capacity = Amount(count: count, bytes: bytes)
    self.entryBytes = entryBytes
  }

  /// How much of `capacity` one owner can have if all together have `total`.
  public static func share(of capacity: Int, total: Int, for tier: Tier) -> Int {
    if tier != .server, total > capacity - capacity / 4 { return max(1, capacity / 1000) }
    return switch tier {
    case .user: max(1, capacity / 10)
    case .anonymous: max(1, capacity / 2)
    case .application, .server: capacity
    }
  }

  /// The part of `capacity` that only servers can use.
  public static func reserve(of capacity: Int, against tier: Tier) -> Int {
    tier == .server ? 0 : capacity / 16
  }

  /// Whether an owner can have `own` while all together have `total`. Both include what it wants to add. No share is
  /// smaller than `least`.
  public static func allows(_ own: Int, total: Int, of capacity: Int, for tier: Tier, least: Int = 1) -> Bool {
    total <= capacity - reserve(of: capacity, against: tier)
      && own <= max(least, share(of: capacity, total: total, for: tier))
  }

  /// An owner's usage of the table. The implicit owner is not counted.
  public func amount(of owner: Owner) -> Amount { held[owner] ?? Amount() }

  /// The usage that is compared with `memory`.
  public var usedMemory: Int { memory(of: total) }

  private func memory(of amount: Amount) -> Int { amount.bytes + amount.count * entryBytes }

  /// Whether the owner may add this. A change that does not need more is always allowed.
  public func allows(_ change: Amount, for owner: Owner) -> Bool {
    hasRoom(for: change, of: tier(of: owner)) && isWithinShare(change, of: owner)
  }

  private func tier(of owner: Owner) -> Tier { memory.isForServer ? .server : owner.tier }

  public func hasRoom(for change: Amount, of tier: Tier = .server) -> Bool {
    func room(in capacity: Int) -> Int { capacity - Self.reserve(of: capacity, against: tier) }
    let total = total + change
    return (change.count <= 0 || total.count <= room(in: capacity.count))
      && (change.bytes <= 0 || total.bytes <= room(in: capacity.bytes))
      && (memory(of: change) <= 0 || memory(of: total) <= memory.room(for: tier))
  }

  public func isWithinShare(_ change: Amount, of owner: Owner) -> Bool {
    let tier = tier(of: owner)
    if tier == .server { return true }
    if owner.isAddress { return isWithinShare(change, of: .anonymous) && isWithinShare(change, ofAddress: owner) }
    let own = held[owner, default: Amount()] + change
    let total = total + change
    return (change.count <= 0 || own.count <= Self.share(of: capacity.count, total: total.count, for: tier))
      && (change.bytes <= 0 || own.bytes <= Self.share(of: capacity.bytes, total: total.bytes, for: tier))
      && (memory(of: change) <= 0
        || memory(of: own) <= max(entryBytes, memory.share(used: memory(of: total), for: tier)))
  }

  private func isWithinShare(_ change: Amount, ofAddress address: Owner) -> Bool {
    let own = held[address, default: Amount()] + change
    let all = held[.anonymous, default: Amount()] + change
    func fits(_ part: (Amount) -> Int, into half: Int, least: Int = 1) -> Bool {
      part(change) <= 0 || part(own) <= max(least, Self.share(of: half, total: part(all), for: .application))
    }
    return fits(\.count, into: Self.share(of: capacity.count, total: 0, for: .anonymous))
      && fits(\.bytes, into: Self.share(of: capacity.bytes, total: 0, for: .anonymous))
      && fits(memory(of:), into: memory.share(used: 0, for: .anonymous), least: memory(of: change))
  }

  /// Counts a change, whether or not it is allowed.
  public mutating func add(_ change: Amount, for owner: Owner) {
    total = total + change
    if !owner.isImplicit { count(change, for: owner) }
    if owner.isAddress { count(change, for: .anonymous) }
  }

  private mutating func count(_ change: Amount, for owner: Owner) {
    let own = held[owner, default: Amount()] + change
    held[owner] = own == Amount() ? nil : own
  }

  public mutating func remove(_ amount: Amount, for owner: Owner) {
    add(Amount(count: -amount.count, bytes: -amount.bytes), for: owner)
  }
}
