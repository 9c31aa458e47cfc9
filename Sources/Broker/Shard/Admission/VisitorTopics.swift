internal import Core
internal import ShardAPI

/// Divides the visitors' half of the memory for topics among their addresses, by the rule of `Quota`.
///
/// A record has no address, so the state cannot know what each address holds. Instead, the leader counts what each adds
/// while that half is scarce, and begins again each day.
struct VisitorTopics {
  private var added = WriterCounts()
  private var end = WallTime(milliseconds: .min)

  /// `held` is the memory of all visitors' topics and current values.
  func allows(_ bytes: Int, from address: Payer, besides held: Int, within limit: MemoryLimit, at time: WallTime)
    -> Bool
  {
    let own = (time < end ? added.bytes(of: UInt64(address.value)) : 0) + bytes
    let half = Self.half(of: limit)
    return held + bytes <= half && own <= Quota.share(of: half, total: held + bytes, for: .application)
  }

  mutating func add(_ bytes: Int, from address: Payer, besides held: Int, within limit: MemoryLimit, at time: WallTime)
  {
    let half = Self.half(of: limit)
    guard Quota.share(of: half, total: held + bytes, for: .application) < half else { return }
    if time >= end {
      added = WriterCounts()
      end = WallTime(milliseconds: time.milliseconds + LogShares.periodMilliseconds)
    }
    added.add(bytes, by: UInt64(address.value))
  }

  private static func half(of limit: MemoryLimit) -> Int { limit.share(used: 0, for: .anonymous) }
}
