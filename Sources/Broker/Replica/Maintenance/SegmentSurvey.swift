internal import Core
internal import Shard

/// Records how many bytes of a closed segment fall under each retention rule. As messages expire, the replica can tell
/// how much rewriting the segment would free, without reading it again.
struct SegmentSurvey {
  private var rules: [Int: (last: Offset, bytes: Int)] = [:]
  /// The bytes that remain whatever expires.
  private var fixedBytes = 0
  private var previous: (rule: Int?, term: UInt64?) = (nil, nil)

  /// The versions of the retention rules that were seen. Rules are identified by index, so the survey is valid only if
  /// all entries were added under the same version.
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

  /// An upper bound of the segment's size after erasing, if each rule has expired its messages up to its offset in
  /// `starts`.
  func keptBytes(starts: [Offset]) -> Int {
    rules.reduce(fixedBytes) { $0 + ($1.key < starts.count && $1.value.last <= starts[$1.key] ? 0 : $1.value.bytes) }
  }
}
