public import Access
public import Core
public import ShardAPI

/// The node-wide state and operations that plug-ins can use from an event loop. Each callback is called once, on the
/// event loop that made the call.
public protocol NodeControl: AnyObject {
  /// Why the node is not ready; nil if it is.
  var notReadyReason: String? { get }
  /// Names a thread that the node needs and that is stuck; nil if all of them run.
  var notAliveReason: String? { get }

  /// The status of the cluster, as JSON.
  func status(then: @escaping (Bytes) -> Void)
  /// The metrics, in Prometheus' text format.
  func metrics(then: @escaping (Bytes) -> Void)
  func summary(then: @escaping (NodeSummary) -> Void)
  /// Sends an encoded `ClusterQuestion`. Plug-ins use `ask(_:of:for:then:)`.
  func ask(
    tag: UInt8, _ question: Bytes, of nodes: Set<String>?, for account: AccountID,
    then: @escaping (Result<ClusterAnswers<Bytes>, Problem>) -> Void)

  /// Starts a command on a node. The result, a JSON object, does not wait for the command to finish.
  func run(_ command: AdminCommand, on node: String, then: @escaping (Result<Bytes, Problem>) -> Void)
  /// Waits until a broker can be stopped safely. `then` gets a line that says so, or the reason if that takes longer
  /// than `wait`.
  func awaitMaintenance(
    within wait: TimeSpan, while isWanted: @escaping () -> Bool, then: @escaping (Result<Bytes, Problem>) -> Void)

  /// Makes all event loops use these lists. With `restricts`, they check their connected clients again.
  func share(_ stored: StoredAccess, restricts: Bool)
  /// Writes a warning to the node's log.
  func warn(_ event: String, _ message: String, _ fields: KeyValuePairs<String, LogValue>)
  /// Returns a client that posts to the URL. It uses no resources until the first post.
  func webPoster(to url: String) -> any WebPoster
  /// The file has the URL of a PostgreSQL database. It is read for each new connection.
  func database(urlFile: String) -> any Database
}

/// A database connection that runs one statement at a time on its own thread, and reconnects when necessary.
public protocol Database: AnyObject {
  /// The statement has one parameter, is a transaction of its own, and selects one text. `then` is called in a later turn.
  /// The problem is a `notFound` if the statement names something that does not exist.
  func run(_ statement: String, with parameter: Bytes, then: @escaping (Result<Bytes, Problem>) -> Void)
}

/// Sends JSON to one URL, in order. A server that hangs delays only the posts of this object.
public protocol WebPoster: AnyObject {
  /// Throws unless the URL is valid.
  func checkURL() throws(Problem)
  /// Posts the body, without following redirects. The request may arrive twice. `then` is called in a later turn, with
  /// success if the status is 2xx. The problem is a `badRequest` if the server has rejected the content.
  func post(_ body: Bytes, headers: [(name: String, value: String)], then: @escaping (Result<Void, Problem>) -> Void)
  /// Releases the connection when the last post has ended.
  func close()
}

/// A command of an operator for one node.
public enum AdminCommand: Sendable, Equatable {
  /// Move leadership and clients to other nodes. The node keeps running.
  case drain
  /// End draining.
  case resume
  /// Move everything to other nodes, and leave the cluster permanently. If shards would lose a replica, the operator
  /// must confirm that.
  case leave(isConfirmed: Bool)

  public var name: String {
    switch self {
    case .drain: "drain"
    case .resume: "resume"
    case .leave: "leave"
    }
  }
}

/// The state of the node and its cluster, as far as the node knows it.
public struct NodeSummary {
  public struct Count {
    public var total = 0
    public var alive = 0
  }

  public var uptime = TimeSpan.zero
  public var residentBytes = 0
  /// Of all event loops of this node.
  public var reports: [PluginReport] = []

  /// As in the status.
  public var state = ""
  public var nodes = Count()
  /// Nodes that store shards, and nodes that serve clients. A node that does both counts in both.
  public var brokers = Count()
  public var edges = Count()
  public var shards = 0
  public var leaderlessShards = 0
  public var underReplicatedShards = 0
  public var connections = 0
  public var currentValues = 0
  /// `PluginReport.totals` of all nodes.
  public var totals: [String: Int] = [:]
  /// Of the nodes that are alive, without duplicates.
  public var versions: [String] = []
  /// The figures of the last hour as JSON objects, oldest first.
  public var history: [Bytes] = []
  public static let historyInterval = TimeSpan.seconds(10)

  public init() {}
}

/// What the plug-ins of one event loop report.
public struct PluginReport: Sendable {
  public struct Counter: Sendable {
    public let name: String
    public let help: String
    public let label: (name: String, value: String)?
    public let value: Int
  }

  /// A gauge that is 1 for each of the `subjects`, which are the values of its label.
  public struct List: Sendable {
    public let name: String
    public let help: String
    public let label: String
    public let subjects: [String]
  }

  public private(set) var counters: [Counter] = []
  public private(set) var lists: [List] = []
  /// How long a notice about a past event should stay in the status.
  public static var noticeTime: TimeSpan { .seconds(600) }

  /// Numbers that are added up over the whole cluster.
  public var totals: [String: Int] = [:]
  /// Notices about this node for the status page. Identical notices from several event loops appear once.
  public var notices: [String] = []
  /// Like `notices`, for faults that keep clients from being served now. Any problem makes the cluster unhealthy.
  public var problems: [String] = []
  /// Arbitrary values, which only the plug-in that added them reads.
  public var values: [any Sendable] = []

  public init() {}

  /// Adds a metric, which is a gauge unless its name ends with `_total`. Every event loop must add the same ones, in the
  /// same order.
  public mutating func count(_ name: String, _ help: String, _ value: Int, label: (name: String, value: String)? = nil)
  {
    counters.append(Counter(name: name, help: help, label: label, value: value))
  }

  /// Adds a metric that names things, so that an alert can name them too. As with `count`, every event loop must add the
  /// same metrics, but each can have other subjects. Keep the subjects few.
  public mutating func list(_ name: String, _ help: String, label: String, _ subjects: [String]) {
    lists.append(List(name: name, help: help, label: label, subjects: subjects))
  }
}
