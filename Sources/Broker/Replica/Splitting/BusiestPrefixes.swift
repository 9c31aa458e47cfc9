internal import Core

/// Finds the leading levels that most of a shard's recent messages have, from a sample of one in 256.
struct BusiestPrefixes {
  private static var rememberedSamples: Int { 512 }
  /// A smaller share can be chance.
  private static var smallestPercent: Int { 10 }
  private static var reportedCount: Int { 3 }

  private var oneLevel = LargestShares()
  private var twoLevels = LargestShares()

  /// The offset is scrambled, or a publisher that takes its topics in turn would always show the same one.
  @inline(__always) mutating func add(_ topic: @autoclosure () -> UnsafeRawBufferPointer, at offset: Offset) {
    if (offset.value &* 0x9e37_79b9_7f4a_7c15) >> 56 == 0 { count(topic()) }
  }

  @inline(never) private mutating func count(_ topic: UnsafeRawBufferPointer) {
    let slash = UInt8(ascii: "/")
    let first = topic.firstIndex(of: slash) ?? topic.count
    let second = topic.dropFirst(first + 1).firstIndex(of: slash) ?? topic.count
    oneLevel.add(1, by: UnsafeRawBufferPointer(rebasing: topic[..<first]))
    twoLevels.add(1, by: UnsafeRawBufferPointer(rebasing: topic[..<(second > first ? second : 0)]))
    oneLevel.fade(beyond: Self.rememberedSamples)
    twoLevels.fade(beyond: Self.rememberedSamples)
  }

  /// As filters, the largest first.
  var shares: [(name: String, percent: Int)] {
    let all = (oneLevel.shares + twoLevels.shares).filter { $0.percent >= Self.smallestPercent }
    return all.sorted { $0.percent > $1.percent }.prefix(Self.reportedCount).map { ($0.name + "/#", $0.percent) }
  }
}
