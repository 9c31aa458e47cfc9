public import Core
internal import ShardAPI

/// Identifies a consumer group: the members of a shared subscription. The same name with another filter is another
/// group. `name` begins with the `Owner`.
public struct GroupName: Hashable, Sendable {
  public let name: Bytes
  public let filter: Filter

  public init(name: Bytes, filter: Filter) {
    self.name = name
    self.filter = filter
  }
}

/// The limits for groups.
public enum GroupLimits {
  /// The size of the name that a client chooses, and of the stored name.
  public static let chosenNameBytes = 256
  public static let nameBytes = Owner.prefixLength + chosenNameBytes
  /// Groups in one shard.
  public static let perShard = 1000
  /// Messages of one group and shard that are assigned to one event loop of an edge.
  public static let credit = 4096
  /// The leases in one request to join: up to `credit` that a leader has confirmed, and as many that workers claim.
  static let reportedLeases = 2 * credit
  /// The highest `limit` of a worker. Also how many messages all MQTT members at one event loop have together.
  public static let memberCredit = 256
  /// The size of the messages of one group and shard that one event loop holds. One message may exceed it. A message
  /// that a worker has received does not count, because the edge keeps no copy.
  public static let creditBytes = 1 << 20
  /// Jobs of one group and shard that run, or wait for a retry. At this limit, the group begins no new jobs.
  public static let unfinished = 25_000
  /// The further jobs that can be begun or finished out of the order of the log: because they overtake, or because an
  /// earlier leader has assigned them.
  static let outOfOrder = 3072
  /// The maximum number of done ranges after a group's cursor in one shard. An unfinished job lies between any two
  /// ranges. The limit is more than twice `unfinished`, because a new leader can add ranges before it has reached those
  /// of its predecessor.
  public static let doneRanges = 65_536
  /// The stored retries of a group in one shard. A leader knows all of them as unfinished jobs, so it stays far below.
  static let retries = doneRanges
  /// The limit under which release 0.6.0 wrote its commands. They must have the same outcome when they are replayed.
  public static let doneRangesOfFirstFormat = 4096
  /// Done ranges or retries in one command.
  public static let rangesPerCommand = 4096
  /// Finished messages of one group and shard that moved from one edge to another. The newest ones are remembered, up
  /// to this number.
  public static let reassigned = 4096
  /// Messages of one group and shard for which the log remembers the session that has received them. When there are
  /// more, 25 % is removed, the oldest messages first.
  public static let claims = 4096
  /// The maximum number of unanswered join requests from one edge to one shard. Thousands at once would make a long
  /// turn, so further joins wait, and their owners take turns.
  static let joins = 32
  /// Offsets in one request.
  public static let offsets = 1024
  /// Members of a group that one edge reports. More are not counted.
  public static let members = 1 << 20
  /// The highest `attempts` of a worker.
  public static let attempts = 1000
  /// The releases of one attempt that are counted. See `GroupJob.releases`.
  public static let releases = Int(UInt16.max)
  /// The longest `ackWait`, and the longest delay before a retry, in seconds.
  public static let waitSeconds = 12 * 3600
  /// When a worker's connection or edge ends, the worker has at least this long to name its jobs at another edge.
  public static let reconnectTime = TimeSpan.seconds(2)
  /// The size of the ID that a worker chooses for itself.
  public static let workerIDBytes = 128
  /// A group ends with its last session if all its sessions end with their connections. If a node with all the members
  /// fails, its clients have this much time to reconnect.
  public static let emptyTimeout = TimeSpan.seconds(60)
  /// A group that was not used for this long, by the time stamps of the log, is removed.
  public static let idleMilliseconds: Int64 = 7 * 24 * 3600 * 1000
  /// For how many seconds a group that has had a `GroupWorker` remains without members.
  public static let workerExpiry = UInt32(idleMilliseconds / 1000)
}

extension GroupName: CustomStringConvertible {
  /// For example: 'mail' of user:shop on orders/#
  public var description: String {
    let owner = Owner(of: name)
    return "'\(Owner.unqualify(name).text)'\(owner.isImplicit ? "" : " of \(owner)") on \(filter)"
  }
}
