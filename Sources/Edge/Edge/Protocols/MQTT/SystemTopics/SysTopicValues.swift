public import Core

/// The values that a node publishes on `$SYS/…`, as numbers. `topics` converts them to messages.
public struct SysTopicValues: Sendable {
  /// The state of the cluster, as far as this node knows it.
  public struct Cluster: Sendable {
    /// As in `GET /v1/cluster`.
    public var state = ""
    public var nodes = Count()
    /// Nodes that store shards, and nodes that serve clients. A node that does both counts in both.
    public var brokers = Count()
    public var edges = Count()
    public var shards = 0
    public var leaderlessShards = 0
    /// Under-replicated shards.
    public var shortShards = 0
    /// MQTT clients, and connections of all transports, of all nodes.
    public var clients = 0
    public var connections = 0
    /// Versions of the nodes that are alive, without duplicates.
    public var versions: [String] = []

    public init() {}
  }

  public struct Count: Sendable {
    public var total = 0
    public var alive = 0

    public init() {}
  }

  public var version: String
  public var node: String
  public var uptime: TimeSpan
  public var clients: Int
  public var maximumClients: Int
  public var subscriptions = 0
  public var traffic = MQTTTraffic()
  public var load = MQTTLoad()
  /// The number of current values in the cluster.
  public var retained = 0
  public var heapBytes = 0
  public var cluster = Cluster()

  public init(version: String, node: String, uptime: TimeSpan, clients: Int, maximumClients: Int) {
    self.version = version
    self.node = node
    self.uptime = uptime
    self.clients = clients
    self.maximumClients = maximumClients
  }
}
