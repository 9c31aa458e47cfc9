internal import Core

/// A 60-bit summary of a topic for fast filtering: 10 bits of the hash of each of its first six levels.
///
/// When `TopicsByPrefix` cannot narrow a search, as for a filter that begins with `+`, the search scans the signatures.
/// They are contiguous in memory, and only the few topics whose signature matches are compared with the filter.
struct TopicSignature {
  private static var bitsPerLevel: Int { 10 }
  private static var levelCount: Int { 6 }

  private let bits: UInt64

  init(_ topic: UnsafeRawBufferPointer) { bits = Pattern(topic).bits }

  /// What the signatures of all topics that match a filter have in common.
  struct Pattern {
    fileprivate var bits: UInt64 = 0
    /// Selects the levels that are not wildcards.
    private var mask: UInt64 = 0

    init(_ filter: UnsafeRawBufferPointer) {
      var start = 0
      for number in 0..<TopicSignature.levelCount where start <= filter.count {
        let end = filter.bytes.firstIndex(of: UInt8(ascii: "/"), from: start) ?? filter.count
        let level = filter.slice(start..<end)
        start = end + 1
        if level.first == UInt8(ascii: "+") || level.first == UInt8(ascii: "#") { continue }
        let field: UInt64 = (1 << TopicSignature.bitsPerLevel - 1) << (number * TopicSignature.bitsPerLevel)
        mask |= field
        bits |= KeyedHash.of(level) & field
      }
    }

    func mayMatch(_ signature: TopicSignature) -> Bool { signature.bits & mask == bits }
  }
}
