internal import Core
internal import Shard
internal import ShardAPI

/// The accounts that have recently written most under each retention rule, for the status. Only the leader counts, so
/// the list starts again after an election.
struct LargestWriters {
  private var rules = RetentionRules().sizes
  private var counts = [LargestShares()]

  mutating func use(_ new: RetentionRules) {
    let old = exchange(&rules, with: new.sizes)
    counts = rules.map { rule in old.firstIndex { $0.filter == rule.filter }.map { counts[$0] } ?? LargestShares() }
  }

  /// `retention` has the rules of the last call of `use`.
  @inline(__always) mutating func add(_ bytes: Int, of record: RecordView, under retention: RetentionRules) {
    let index = retention.index(of: record.topic)
    counts[index].add(bytes, by: record.owner)
    counts[index].fade(beyond: rules[index].bytes)
  }

  /// The largest first, each with the percentage that it has written at least. The last rule has no filter.
  func largest(under filter: Filter?) -> [(name: String, percent: Int)] {
    rules.firstIndex { $0.filter == filter }.map { counts[$0].shares } ?? []
  }
}
