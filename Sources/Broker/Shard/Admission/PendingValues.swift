internal import Core
internal import ShardAPI

/// The effect of appended but unapplied records on the current values, and on the memory of topics.
///
/// Memory that a record frees does not count until the record is applied. So the limits hold after each of these
/// records, not only after the last one.
struct PendingValues {
  /// What the gate needs to know of a current value. Without a value, the memory is 0.
  struct Value {
    var bytes = 0
    /// Owners are only compared here, and a hash needs no memory.
    var owner: UInt64 = 0
    var offset = Offset.zero
    /// When the value's time to live ends, in milliseconds since 1970.
    var end = Int64.min
  }

  /// By how much a record enlarges the memory of all topics, and that of its owner.
  struct Growth {
    var total = 0
    var own = 0

    mutating func add(_ bytes: Int) {
      total += bytes
      own += bytes
    }
  }

  /// By topic, the value that the last of these records leaves.
  private(set) var values = ByteKeyTable<Value>()
  private(set) var growth = 0
  private(set) var growthByOwner = ByteKeyTable<Int>()

  mutating func set(_ record: RecordView, at offset: Offset, _ time: WallTime) {
    values.set(record.topic, Value(record, at: offset, time))
  }

  mutating func add(_ growth: Growth, for owner: UnsafeRawBufferPointer) {
    self.growth += growth.total
    growthByOwner.add(growth.own, to: owner)
  }

  mutating func clear(_ topic: UnsafeRawBufferPointer) { values.set(topic, Value()) }

  @inline(__always) mutating func removeAll() {
    guard !values.isEmpty || growth > 0 else { return }
    values.removeAll()
    growth = 0
    growthByOwner.removeAll()
  }
}

extension PendingValues.Value {
  init(_ record: RecordView) { self.init(record, at: record.offset, record.time) }

  /// For a record that has no stamp yet.
  init(_ record: RecordView, at offset: Offset, _ time: WallTime) {
    let timeToLive = Int64(record.timeToLiveMilliseconds)
    self.init(
      bytes: TopicHeads.memory(ofValue: record.length), owner: KeyedHash.of(record.owner), offset: offset,
      end: timeToLive == 0 ? .max : time.milliseconds &+ timeToLive)
  }

  func exists(at time: WallTime) -> Bool { time.milliseconds < end }

  /// An owner that replaces the value of another one takes over all of its size.
  func growth(to new: Self) -> PendingValues.Growth {
    PendingValues.Growth(total: max(0, new.bytes - bytes), own: max(0, new.bytes - (new.owner == owner ? bytes : 0)))
  }
}

extension ByteKeyTable where Value == Int {
  /// Changes the bytes of an owner. The implicit owner has no quota, so it has no entry; nor has an owner without
  /// bytes.
  mutating func add(_ bytes: Int, to owner: UnsafeRawBufferPointer) {
    guard !owner.isEmpty, bytes != 0 else { return }
    let index = insert(owner, default: 0).index
    self[at: index] += bytes
    if self[at: index] == 0 { remove(owner) }
  }
}
