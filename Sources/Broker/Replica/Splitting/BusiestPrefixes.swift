internal import Core

/// Finds the topic prefixes that get most of a shard's recent messages, by sampling one message in 256.
struct BusiestPrefixes {
  private static var rememberedSamples: Int { 512 }
  /// Smaller percentages can be sampling noise.
  private static var smallestPercent: Int { 10 }
  private static var reportedCount: Int { 3 }

  private var oneLevel = LargestShares()
  private var twoLevels = LargestShares()

  /// Samples by a hash of the offset. Otherwise a publisher that cycles through its topics could always be sampled on
  /// the same one.
  @inline(__always) mutating func add(_ topic: @autoclosure () -> UnsafeRawBufferPointer, at offset: Offset) {
    if (offset.value &* 0x9e37_79b9_7f4a_7c15) >> 56 == 0 { count(topic()) }
  }

  @inline(never) private mutating func count(_ topic: UnsafeRawBufferPointer) {
    let slash = UInt8(ascii: "/")
    let first = topic.firstIndex(of: slash) ?? topic.count
    let second = topic.dropFirst(first + 1).firstIndex(of: slash) ?? topic.count
    oneLevel.add(1, by: topic.slice(0..<first))
    twoLevels.add(1, by: topic.slice(0..<(second > first ? second : 0)))
    oneLevel.fade(beyond: Self.rememberedSamples)
    twoLevels.fade(beyond: Self.rememberedSamples)
  }

  /// As filters, the largest first.
  var shares: [(name: String, percent: Int)] {
    let all = (oneLevel.shares + twoLevels.shares).filter { $0.percent >= Self.smallestPercent }
    return all.sorted { $0.percent > $1.percent }.prefix(Self.reportedCount).map { ($0.name + "/#", $0.percent) }
  }
}
