internal import Journal

/// Small text files in which a node stores its state, apart from its identity.
extension DataDirectory {
  public enum StateFile: String, Sendable {
    /// The promise or cluster that this node agreed to while the cluster was formed.
    case formation = "birth"
    /// All initial shards were created. If one of them is empty later, data was lost. It contains a `ShardOrigin`.
    case shardsCreated = "made"
    /// The shards stored here, once they differ from the initial ones.
    case heldShards = "holds"
    /// The incarnation of the last start. The next start uses a higher one, even if the clock went back.
    case incarnation = "life"
    /// The number of brokers in the cluster, as far as this one knew.
    case brokerCount = "brokers"
    /// The newest settings of the cluster that this node knows.
    case settings
    /// The newest map of the shards that this node knows.
    case map
  }

  /// Where the shards of a directory take their members from.
  public enum ShardOrigin: String, Sendable {
    /// The node has always been standalone, so it is the only member of every shard.
    case standalone = "standalone\n"
    /// The node was standalone or restored. Its shards have their members on disk, but it has not met the brokers that
    /// it expects yet.
    case growing = "growing\n"
    /// Each shard has its members on disk, or gets them from its leader.
    case cluster = "cluster\n"
  }

  /// Returns nil if the file was never written.
  public func read(_ file: StateFile) throws(DataDirectoryError) -> String? {
    try Self.mappingDiskErrors(path) { () throws(DiskError) in try root.text(of: file.rawValue) }
  }

  /// Durable on return.
  public func write(_ file: StateFile, _ text: String) throws(DataDirectoryError) {
    try Self.mappingDiskErrors(path) { () throws(DiskError) in try root.replace(file.rawValue, text: text) }
  }
}
