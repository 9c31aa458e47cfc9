internal import Core
internal import Shard

/// How much of a closed segment belongs to each rule. With it, a replica knows how much the segment would shrink,
/// without reading it again as its messages expire.
struct SegmentSurvey {
  private var rules: [Int: (last: Offset, bytes: Int)] = [:]
  /// What no erasing frees.
  private var fixedBytes = 0
  private var previous: (rule: Int?, term: UInt64?) = (nil, nil)

  /// The rules are named by their order, so all entries must have been added under the same ones.
  private var versions: Set<UInt64> = []

  /// Call this before each run of entries.
  mutating func note(_ rules: RetentionRules) { versions.insert(rules.version) }

  func isValid(under rules: RetentionRules) -> Bool { versions == [rules.version] }

  /// Pass all entries in order. Returns whether the entry must be kept.
  mutating func add(_ entry: RecordView, _ state: ShardState) -> Bool {
    let isNeeded = state.needsOnDisk(entry)
    let rule = isNeeded && entry.kind == .record ? state.expiry.rule(of: entry.topic) : nil
    // Each hole, and each term in it, leaves a small entry.
    let hole = RecordLayout.entryHeaderSize
    if entry.term != previous.term { fixedBytes += 2 * hole }
    if let rule {
      rules[rule] = (entry.offset, (rules[rule]?.bytes ?? 0) + entry.length + (rule == previous.rule ? 0 : hole))
    } else if isNeeded {
      fixedBytes += entry.length + hole
    }
    previous = (rule, entry.term)
    return isNeeded
  }

  /// The most that the segment would have after erasing, if the rules have expired up to these offsets.
  func keptBytes(starts: [Offset]) -> Int {
    rules.reduce(fixedBytes) { $0 + ($1.key < starts.count && $1.value.last <= starts[$1.key] ? 0 : $1.value.bytes) }
  }
}
