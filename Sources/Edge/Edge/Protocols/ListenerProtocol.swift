/// The protocols that clients speak from their first byte on. Each has its own addresses. To add one, add a line to each part of this table.
public enum ListenerProtocol: CaseIterable, Sendable {
  /// HTTP/1.1, which clients can change to event streams and WebSockets, and HTTP/2.
  case http
  case mqtt

  /// The names with which clients choose the protocol on an encrypted connection (ALPN, RFC 7301). The first is preferred.
  public var applicationProtocols: [String] {
    switch self {
    case .http: ["h2", "http/1.1"]
    case .mqtt: ["mqtt"]
    }
  }

  /// Whether an orchestrator checks the node through it. Some connections are reserved for that.
  var servesHealthChecks: Bool { self == .http }

  /// The node has reached its connection limit, and closes the socket after this call.
  func refuse(_ socket: ClientSocket, _ edge: EdgeReactor) { if self == .http { edge.sendNodeFull(socket) } }

  func makeClient(_ edge: EdgeReactor) -> any ClientProtocol {
    switch self {
    case .http: HTTPSession(edge)
    case .mqtt: MQTTSession(edge)
    }
  }
}
