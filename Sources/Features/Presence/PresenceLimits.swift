public import Core

/// The limits for presence, rosters and subscriber counts. They are the same on all nodes.
public enum PresenceLimits {
  // MARK: The table

  /// The maximum rows in a shard. `rowMemory` is the memory that each row is charged in addition to its texts.
  static let shardRows = 1_600_000
  static let rowMemory = 320
  public static let keyBytes = Glob.maximumLength
  public static let valueBytes = 4096
  /// The rows of one report. A new leader gets one from every event loop of the cluster at the same time.
  static let reportRows = 512
  /// Elements of other lists between nodes. A list or a report is also full once it has `messageBytes`.
  static let messageEntries = 1024
  static let messageBytes = 128 << 10
  /// The size of the questions that may wait at a leader. Further ones are refused as `overloaded`.
  static let waitingBytes = 16 << 20
  /// The work of answering questions is measured in `Glob` steps. This many steps take as long as one row of a job.
  static let stepsPerRow = 1024

  // MARK: Members

  /// How long a member stays present after its connection or its node has gone. If the client returns within this time,
  /// nobody sees it leave.
  public static let grace = TimeSpan.seconds(10)
  /// Bytes of the name and the data with which a client enters.
  public static let idBytes = 128
  public static let dataBytes = 1024
  public static let topicMembers = 10_000
  /// Topics that one connection can enter, and topics that it can watch.
  public static let connectionTopics = 256
  /// Members in one reply, and in one state that a client receives.
  public static let listed = 1000
  /// Topics in one reply.
  public static let listedTopics = 1000

  // MARK: Rosters

  /// The approximate size limit of a roster, and of the summaries of all shards together.
  static let rosterBytes = 4 << 20
  /// The size that each row is charged against `rosterBytes`, in addition to its texts.
  static let listedRowBytes = 32
  static let changesPerRound = 256
  /// Lists that wait at a leader. Further ones are refused.
  static let waitingLists = 16_384

  // MARK: Counts

  /// The distinct patterns of one event loop, and the sum of their `Glob.cost`. A `Quota` divides both among users.
  static let patterns = 4096
  static let patternCost = 1_000_000
  /// A pattern up to this cost counts only by its number, so that expensive ones cannot take its room.
  static let cheapPattern = 256
  /// A listing of channels.
  static let listedNames = 100_000
  static let listedBytes = 8 << 20
}
