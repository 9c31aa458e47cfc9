internal import Core
internal import FeatureKit
internal import ShardAPI

/// The memory of each owner's topics and current values.
///
/// An account has a number for as long as it has bytes, so a topic remembers its creator in four bytes. The implicit
/// owner has no quota, and its number is 0.
struct OwnerAccounts {
  typealias Number = UInt32

  /// A charge for what a shard remembers of a deleted topic, a removed message or the beginning of a stream. Without
  /// it, a client could fill the memory by creating and deleting topics, and never use its quota. It is released when
  /// retention has passed the offset.
  struct Deposit {
    let account: Number
    let bytes: UInt32
    let offset: Offset
  }

  /// In the order of their offsets.
  private(set) var deposits = Queue<Deposit>()
  private var numbers = PagedTable<Number>()
  private var accounts = PagedArray<(owner: Bytes, bytes: Int)>()
  private var freeNumbers: [Number] = []
  private(set) var total = 0

  init() { accounts.append((Bytes(), 0)) }

  /// The name under which an owner is charged for state that outlasts its messages. The real name must be erased from
  /// the disk together with those messages.
  static func pseudonym(of owner: UnsafeRawBufferPointer) -> Bytes {
    let prefix = "hash:"
    guard !owner.isEmpty, !owner.starts(with: prefix.utf8) else { return Bytes(copying: owner) }
    return Bytes(prefix + StableHash.of(owner).hexadecimal)
  }

  /// Includes the charges under the owner's pseudonym.
  func bytes(of owner: UnsafeRawBufferPointer) -> Int {
    func own(_ name: UnsafeRawBufferPointer) -> Int { numbers[name].map { accounts[Int($0)].bytes } ?? 0 }
    return own(owner) + Self.pseudonym(of: owner).withUnsafeBytes(own)
  }

  func owner(of number: Number) -> Bytes { accounts[Int(number)].owner }

  @discardableResult mutating func charge(_ bytes: Int, to owner: UnsafeRawBufferPointer) -> Number {
    let number = owner.isEmpty ? 0 : numbers[owner] ?? open(for: owner)
    accounts[Int(number)].bytes += bytes
    total += bytes
    return number
  }

  mutating func release(_ bytes: Int, of owner: UnsafeRawBufferPointer) { release(bytes, from: numbers[owner] ?? 0) }

  mutating func release(_ bytes: Int, from number: Number) {
    accounts[Int(number)].bytes -= bytes
    total -= bytes
    guard number != 0, accounts[Int(number)].bytes == 0 else { return }
    exchange(&accounts[Int(number)].owner, with: Bytes()).withUnsafeBytes { _ = numbers.remove($0) }
    freeNumbers.append(number)
  }

  mutating func deposit(_ bytes: UInt32, of owner: UnsafeRawBufferPointer, at offset: Offset) {
    deposits.append(Deposit(account: charge(Int(bytes), to: owner), bytes: bytes, offset: offset))
  }

  mutating func deposit(_ bytes: UInt32, underPseudonymOf owner: UnsafeRawBufferPointer, at offset: Offset) {
    Self.pseudonym(of: owner).withUnsafeBytes { deposit(bytes, of: $0, at: offset) }
  }

  mutating func releaseOldestDeposit(ifBefore first: Offset) -> Bool {
    guard let oldest = deposits.first, oldest.offset < first else { return false }
    release(Int(deposits.removeFirst().bytes), from: oldest.account)
    return true
  }

  private mutating func open(for owner: UnsafeRawBufferPointer) -> Number {
    if freeNumbers.isEmpty {
      freeNumbers.append(Number(accounts.count))
      accounts.append((Bytes(), 0))
    }
    let number = freeNumbers.removeLast()
    accounts[Int(number)].owner = Bytes(copying: owner)
    numbers.set(owner, number)
    return number
  }
}

extension OwnerAccounts: StateTable {
  /// Without `total`, which other tables take.
  var memory: Int { 160 * numbers.count + MemoryLayout<Deposit>.stride * deposits.count }
}
