/// Divides the capacity of a table among owners, so that some of them cannot use up what the others need.
///
/// An owner can have a tenth. The last quarter is reserved for owners that have at most a thousandth, so it takes more
/// than 250 owners to fill a table. The implicit owner can have everything. Each decision depends only on what the
/// table contains, so all replicas agree, and a snapshot need not store the quota.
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

  private static let owners = 10
  static let ownersOfReserve = 1000

  private let capacity: Amount
  /// What an entry takes in memory besides its bytes.
  private let entryBytes: Int
  /// A third limit, on the bytes and the entries together. It can be lower than what the table contains.
  public var memory = MemoryLimit.unlimited
  public private(set) var total = Amount()
  /// For lookups only. It does not contain the implicit owner.
  private var held: [Owner: Amount] = [:]

  public init(count: Int, bytes: Int = .max, entryBytes: Int = 0) {
    capacity = Amount(count: count, bytes: bytes)
    self.entryBytes = entryBytes
  }

  /// How much of `capacity` one owner can have if all together have `total`.
  public static func share(of capacity: Int, total: Int) -> Int {
    max(1, capacity / (total > capacity / 4 * 3 ? ownersOfReserve : owners))
  }

  /// What counts for `memory`.
  public var usedMemory: Int { memory(of: total) }

  private func memory(of amount: Amount) -> Int { amount.bytes + amount.count * entryBytes }

  /// Whether the owner may add this. A change that does not need more is always allowed.
  public func allows(_ change: Amount, for owner: Owner) -> Bool {
    hasRoom(for: change) && isWithinShare(change, of: owner)
  }

  public func hasRoom(for change: Amount) -> Bool {
    let total = total + change
    return (change.count <= 0 || total.count <= capacity.count) && (change.bytes <= 0 || total.bytes <= capacity.bytes)
      && (memory(of: change) <= 0 || memory(of: total) <= memory.bytes)
  }

  public func isWithinShare(_ change: Amount, of owner: Owner) -> Bool {
    if owner.isImplicit { return true }
    let own = held[owner, default: Amount()] + change
    let total = total + change
    return (change.count <= 0 || own.count <= Quota.share(of: capacity.count, total: total.count))
      && (change.bytes <= 0 || own.bytes <= Quota.share(of: capacity.bytes, total: total.bytes))
      && (memory(of: change) <= 0
        || memory(of: own) <= max(entryBytes, memory.share(used: memory(of: total), owners: Self.owners)))
  }

  /// Counts a change, whether or not it is allowed.
  public mutating func add(_ change: Amount, for owner: Owner) {
    total = total + change
    guard !owner.isImplicit else { return }
    let own = held[owner, default: Amount()] + change
    held[owner] = own == Amount() ? nil : own
  }

  public mutating func remove(_ amount: Amount, for owner: Owner) {
    add(Amount(count: -amount.count, bytes: -amount.bytes), for: owner)
  }
}
