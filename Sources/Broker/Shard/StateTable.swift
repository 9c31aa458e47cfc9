internal import FeatureKit

/// A part of a shard's state that can grow, and so must report its memory. A test fails if the state has a collection
/// outside such a part.
protocol StateTable {
  /// The approximate size in bytes, including nested tables. It must be cheap to compute.
  var memory: Int { get }
}

extension FeatureTables: StateTable {
  var memory: Int { all.reduce(0) { $0 + $1.memory } }
}
