internal import Core
internal import HTTP
internal import JSON

/// Requests changes of single nodes, such as a drain, and reports their progress.
public struct NodeAdminClient {
  private let client: HTTPClient

  public init(client: HTTPClient) { self.client = client }

  public enum Action: String, Sendable {
    case drain, resume, leave
  }

  /// Sends the request and returns the identifier of the node. `node` is a name or an identifier.
  ///
  /// If shards would lose a replica, `leave` is rejected with 412 unless it `isConfirmed`.
  public func request(_ action: Action, for node: String, isConfirmed: Bool = false) throws(ClientError) -> String {
    let path =
      "/v1/cluster/nodes/\(RequestTarget.percentEncoded(node))/\(action.rawValue)\(isConfirmed ? "?confirm=true" : "")"
    let response = try client.send(.post, path).document()
    guard let identity = response["node"]?.string else { throw .malformedResponse("it does not name the node") }
    return identity
  }

  /// The progress of a node with the requested change.
  public struct Progress: Hashable, Sendable {
    public var ledShards = 0
    public var storedShards = 0
    public var connections = 0
    /// The node's `state` in the cluster status; nil if the status does not list the node.
    public var state: String?

    /// Whether the node has no leaderships and no clients left. Its state must confirm the drain, because a node that
    /// has not started to drain may still accept both.
    public var hasDrained: Bool {
      ledShards == 0 && connections == 0 && (state == "draining" || hasEnded)
    }
    /// Whether the node accepts clients again.
    public var hasResumed: Bool { state != "draining" }
    public var hasLeft: Bool { storedShards == 0 && (state == nil || hasEnded) }

    private var hasEnded: Bool { state == "stopped" || state == "left" || state == "dead" }
  }

  public func progress(of identity: String) throws(ClientError) -> Progress {
    let status = try ClusterStatus.fetch(client).document()
    var progress = Progress()
    for shard in status["shards"]?.array ?? [] {
      if shard["leader"]?.string == identity { progress.ledShards += 1 }
      if shard["replicas"]?.array?.contains(where: { $0["node"]?.string == identity }) == true {
        progress.storedShards += 1
      }
    }
    for node in status["nodes"]?.array ?? [] where node["id"]?.string == identity {
      progress.state = node["state"]?.string
      for (name, value) in (node["connections"]?.object?.members ?? []).map({ ($0.name, $0.value) })
      where name != "total" && name != "http" {
        if case .number(let number) = value.content { progress.connections += Int(number.text) ?? 0 }
      }
    }
    return progress
  }
}
