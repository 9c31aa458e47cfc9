public import Core

/// A value that the application chooses, and receives when a timer expires.
public struct TimerKey: Hashable, Sendable {
  public let rawValue: UInt64
  @inlinable public init(_ rawValue: UInt64) { self.rawValue = rawValue }
}

/// Identifies a scheduled timer. It becomes invalid when the timer expires or is cancelled.
public struct TimerID: Hashable, Sendable {
  @usableFromInline let index: UInt32
  @usableFromInline let generation: UInt32

  @usableFromInline init(index: UInt32, generation: UInt32) {
    self.index = index
    self.generation = generation
  }

  /// An identifier that never refers to a timer.
  public static let none = TimerID(index: .max, generation: 0)
}

/// A hierarchical timer wheel for millions of timers: eight levels of 64 slots. Each slot is a linked list in one
/// array.
///
/// A tick is 2^20 ns, a little more than a millisecond. The level of a timer is the highest six-bit digit in which its
/// tick differs from the current one. Timers on lower levels are therefore due earlier, and within a level, the lowest
/// occupied slot is due first. Eight levels cover every `RunningInstant`, so deadlines never wrap and are never truncated.
///
///     level 2   . . . [digit 2 of the tick] . .      moves down when the wheel reaches its first tick
///     level 1   . [digit 1] . . . . .
///     level 0   . . . . [digit 0] . .                due, in the order scheduled
///
/// `schedule` and `cancel` are O(1). `advance` is O(due) and moves each timer at most once per level. A timer is never
/// early, and at most one tick late.
public struct TimerWheel: ~Copyable {
  static let tickBits: UInt64 = 20
  static let digitBits: UInt64 = 6
  static let levels = 8
  static let slotsPerLevel = 64
  /// The list of timers that are due and not yet returned by `popDue`.
  static let dueList = levels * slotsPerLevel
  /// The value of `list` for an unused entry.
  static let unusedList = UInt16.max
  /// The index that marks an empty list.
  static let noEntry = UInt32.max

  /// One timer, in 32 bytes. The lists are circular, so the head of a list also refers to its tail.
  struct Entry {
    var key: TimerKey
    var tick: UInt64
    var next: UInt32
    var previous: UInt32
    var generation: UInt32
    var list: UInt16
  }

  private var entries: [Entry] = []
  private var firstUnused = TimerWheel.noEntry
  private var heads = [UInt32](repeating: TimerWheel.noEntry, count: TimerWheel.dueList + 1)
  /// For each level, one bit for each slot that contains timers.
  private var occupied = [UInt64](repeating: 0, count: TimerWheel.levels)
  private var current: UInt64
  /// The most recent time that was passed to `advance`. It is within the current tick.
  private var latest: RunningInstant

  /// The number of timers that are scheduled or due.
  public private(set) var count = 0

  public init(now: RunningInstant, capacity: Int = 0) {
    current = TimerWheel.tick(before: now)
    latest = now
    entries.reserveCapacity(capacity)
  }

  /// Schedules a timer. If its deadline has passed, it is due at the next `advance`.
  public mutating func schedule(_ key: TimerKey, at deadline: RunningInstant) -> TimerID {
    let index: UInt32
    if firstUnused != TimerWheel.noEntry {
      index = firstUnused
      firstUnused = entries[Int(index)].next
    } else {
      precondition(entries.count < Int(TimerWheel.noEntry), "too many timers")
      index = UInt32(entries.count)
      entries.append(
        Entry(key: key, tick: 0, next: 0, previous: 0, generation: 0, list: TimerWheel.unusedList))
    }
    entries[Int(index)].key = key
    entries[Int(index)].tick = tick(for: deadline)
    insert(index)
    count += 1
    return TimerID(index: index, generation: entries[Int(index)].generation)
  }

  /// Cancels a timer. Returns false if it has already expired or been cancelled.
  @discardableResult
  public mutating func cancel(_ timer: TimerID) -> Bool {
    guard isLive(timer) else { return false }
    unlink(timer.index)
    release(timer.index)
    return true
  }

  /// When to call `advance` next. It is never later than the tick of the earliest deadline. It is earlier if timers
  /// have to move to a lower level first.
  public var nextDeadline: RunningInstant? {
    if heads[TimerWheel.dueList] != TimerWheel.noEntry { return TimerWheel.instant(current) }
    guard let first = firstOccupied() else { return nil }
    return TimerWheel.instant(first.tick)
  }

  /// Makes all timers with a deadline up to `now` due.
  public mutating func advance(to now: RunningInstant) {
    let target = TimerWheel.tick(before: now)
    guard now >= latest else { return }
    latest = now
    while let first = firstOccupied(), first.tick <= target {
      current = first.tick
      let list = first.level * TimerWheel.slotsPerLevel + first.slot
      while heads[list] != TimerWheel.noEntry {
        let index = heads[list]
        unlink(index)
        if first.level == 0 { append(index, to: TimerWheel.dueList) } else { insert(index) }
      }
    }
    current = target
  }

  /// Returns the key of the next due timer. Timers that are scheduled in the meantime wait for the next `advance`.
  /// Timers that are cancelled in the meantime are not returned.
  public mutating func popDue() -> TimerKey? {
    let index = heads[TimerWheel.dueList]
    guard index != TimerWheel.noEntry else { return nil }
    let key = entries[Int(index)].key
    unlink(index)
    release(index)
    return key
  }

  /// Appends the keys of all timers with a deadline up to `now`, ordered by tick and then by the order in which they
  /// were scheduled.
  public mutating func advance(to now: RunningInstant, expired: inout [TimerKey]) {
    advance(to: now)
    while let key = popDue() { expired.append(key) }
  }

  // MARK: Ticks

  /// Returns the last tick that has begun at `instant`.
  private static func tick(before instant: RunningInstant) -> UInt64 {
    UInt64(max(instant.nanoseconds, 0)) >> tickBits
  }

  /// Returns the first tick that does not begin before `instant`.
  private static func tick(after instant: RunningInstant) -> UInt64 {
    (UInt64(max(instant.nanoseconds, 0)) + (1 << tickBits - 1)) >> tickBits
  }

  private func tick(for deadline: RunningInstant) -> UInt64 {
    deadline <= latest ? current : TimerWheel.tick(after: deadline)
  }

  private static func instant(_ tick: UInt64) -> RunningInstant {
    RunningInstant(nanoseconds: Int64(clamping: tick << tickBits))
  }

  // MARK: Lists

  private func isLive(_ timer: TimerID) -> Bool {
    let index = Int(timer.index)
    return index < entries.count && entries[index].generation == timer.generation
      && entries[index].list != TimerWheel.unusedList
  }

  private func firstOccupied() -> (level: Int, slot: Int, tick: UInt64)? {
    for level in 0..<TimerWheel.levels where occupied[level] != 0 {
      let slot = occupied[level].trailingZeroBitCount
      let shift = UInt64(level) * TimerWheel.digitBits
      let above = (current >> (shift + TimerWheel.digitBits)) << TimerWheel.digitBits
      return (level, slot, (above | UInt64(slot)) << shift)
    }
    return nil
  }

  private mutating func insert(_ index: UInt32) {
    let tick = entries[Int(index)].tick
    let highestBit = 63 - (tick ^ current | 1).leadingZeroBitCount
    let level = highestBit / Int(TimerWheel.digitBits)
    let slot = Int(tick >> (UInt64(level) * TimerWheel.digitBits) & 63)
    occupied[level] |= 1 << UInt64(slot)
    append(index, to: level * TimerWheel.slotsPerLevel + slot)
  }

  private mutating func append(_ index: UInt32, to list: Int) {
    let head = heads[list]
    entries[Int(index)].list = UInt16(list)
    if head == TimerWheel.noEntry {
      heads[list] = index
      entries[Int(index)].next = index
      entries[Int(index)].previous = index
      return
    }
    let tail = entries[Int(head)].previous
    entries[Int(index)].next = head
    entries[Int(index)].previous = tail
    entries[Int(tail)].next = index
    entries[Int(head)].previous = index
  }

  private mutating func unlink(_ index: UInt32) {
    let entry = entries[Int(index)]
    let list = Int(entry.list)
    if entry.next == index {
      heads[list] = TimerWheel.noEntry
      if list != TimerWheel.dueList {
        occupied[list / TimerWheel.slotsPerLevel] &= ~(1 << UInt64(list % TimerWheel.slotsPerLevel))
      }
      return
    }
    entries[Int(entry.previous)].next = entry.next
    entries[Int(entry.next)].previous = entry.previous
    if heads[list] == index { heads[list] = entry.next }
  }

  private mutating func release(_ index: UInt32) {
    entries[Int(index)].generation &+= 1
    entries[Int(index)].list = TimerWheel.unusedList
    entries[Int(index)].next = firstUnused
    firstUnused = index
    count -= 1
  }
}
