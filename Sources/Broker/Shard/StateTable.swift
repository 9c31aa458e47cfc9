internal import FeatureKit

/// A part of the state of a shard that grows. A test fails if the state has a collection in any other kind of part.
protocol StateTable {
  /// About how many bytes it takes, with the tables in it. This must not take long.
  var memory: Int { get }
}

extension FeatureTables: StateTable {
  var memory: Int { all.reduce(0) { $0 + $1.memory } }
}
