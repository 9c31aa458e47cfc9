public import Core
public import ShardAPI

/// A change to a shard's state that is not a message. The `command` entries of the log contain these.
public enum ShardCommand: Sendable {
  /// Removes expired current values, and the topics that have neither a current value nor a message that is kept. No rule
  /// keeps anything before this offset.
  case forgetTopics(before: Offset)
  /// Allows all replicas to erase deleted messages up to this offset from their disks.
  case eraseDeleted(upTo: Offset, bytes: UInt64)
  /// A command for the table of a feature. The shares of the table's `Quota` do not apply to a server. For what an
  /// anonymous client creates, see `AccountID.stored`.
  case feature(FeatureTag, FeatureMessage, isForServer: Bool = false, anonymousAccount: AccountID? = nil)
  /// Removes things that clients have created, at the request of an administrator.
  case removeOwned(OwnedSelection)
  /// Sets the limits for idempotency keys and for the tables of features.
  case limitMemory(ShardMemory)
  /// In shard 0, changes the settings of the cluster.
  indirect case useSettings(ClusterSettings)
  /// Sets how much the shard keeps from here on.
  indirect case useRules(RetentionRules)
  /// Lets the messages expire that have reached their age at the time of the entry.
  case expire
  /// Asks for a `Census` in place of the guesses of a split.
  case recount
  /// Completes the tallies of rules that have changed.
  indirect case count(Census)
  /// Gives some of the topics to a new shard.
  indirect case split(ShardSplit)
  /// Begins one of the `DoubtfulTimes`.
  case doubtTime(since: WallTime)
  /// Ends it, at the time of the entry.
  case trustTime
  /// Lets the expired messages of these topics leave the disks like deleted ones.
  indirect case eraseExpired(Filter)

  /// The work of one `forgetTopics` or `eraseDeleted`, as the number of topics that it could examine instead. See
  /// `ShardState.unfinishedCommand` for the rest.
  public static let workPerSweep = 20_000
  /// The maximum number of commands in one entry.
  public static let maximumPerEntry = 1024
}

/// The result of one command. An entry has one for each of its commands, in order.
/// A success contains the `Outcome` of a feature's table, an `OwnedRemoval`, or nothing.
public typealias CommandOutcome = Result<Any, ShardError>

/// Why an entry or a snapshot cannot be applied. After any of these errors, the process must stop serving the shard:
/// its state would differ from that of the other replicas.
public enum ShardStateError: Error, Equatable, Sendable, CustomStringConvertible {
  case unknownCommandVersion(UInt8)
  case unknownCommand(UInt8)
  case unknownFeature(FeatureTag)
  case malformedCommand(String)
  case unknownSnapshotVersion(UInt16)
  case malformedSnapshot(String)
  case outOfOrder(expected: Offset, found: Offset)
  /// The other replicas have erased an entry that this state needs.
  case erased(Offset)

  public var description: String {
    switch self {
    case .unknownCommandVersion(let version):
      "the log contains commands of version \(version), but this release supports only version \(ShardCommand.version): start a newer release"
    case .unknownCommand(let kind): "the log contains a command of the unknown kind \(kind): start a newer release"
    case .unknownFeature(let tag): "the shard contains data of the unknown feature \(tag.value): start a newer release"
    case .malformedCommand(let what): "the log contains an invalid command: \(what)"
    case .unknownSnapshotVersion(let version):
      "the snapshot has version \(version), but this release supports only version \(SnapshotFormat.version): start a newer release"
    case .malformedSnapshot(let what): "the snapshot is invalid: \(what)"
    case .erased(let offset): "the entry at offset \(offset) was erased before this replica had it"
    case .outOfOrder(let expected, let found): "the log continues at offset \(found) instead of \(expected)"
    }
  }
}
