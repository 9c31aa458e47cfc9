internal import Consumers
internal import Core
internal import HTTP

/// The operation that a request's method and path select.
enum Route: Equatable {
  /// The topic stays in the path and is decoded later.
  case publish(retain: Bool)
  case currentValue
  case clear
  case batch
  case events
  case eventsQuery
  /// The Durable Streams protocol. The method selects the operation.
  case durableStream
  case history
  case topics
  case presence
  case webSocket
  case mqttSocket
  case session
  case endSession
  /// Explains whether a client may do something.
  case access
  /// What clients have created.
  case owned
  case removeOwned
  case consumers
  case consumer(String)
  case acknowledge(String)
  case backup
  case cluster
  case clusterEvents
  /// An admin command for a node, which is given by name or ID.
  case admin(AdminCommand, String)
  case metrics
  case alive
  case ready
  /// Whether a broker can be stopped safely.
  case readyForMaintenance
  case page(WebPage)
  case echo
  case echoSocket
  case preflight
  case options(allow: String)
  case unknown
  case notAllowed(allow: String)
  case malformedPath
}

extension Route {
  /// Returns the route of a request in O(path length). It allocates nothing on the publishing path. `head` is `inout` only to avoid a copy.
  @inline(__always) static func match(_ head: inout HTTPRequestHead, _ span: RawSpan, diagnostics: Bool) -> Route {
    let path = head.path
    if HTTPPath.rest(of: path, in: span, after: "/v1/topics/") != nil {
      switch head.method {
      case .post: return .publish(retain: false)
      case .put: return .publish(retain: true)
      case .get, .head: return .currentValue
      case .delete: return .clear
      case .options: return optionsRoute(head, "GET, HEAD, POST, PUT, DELETE, OPTIONS")
      default: return .notAllowed(allow: "GET, HEAD, POST, PUT, DELETE, OPTIONS")
      }
    }
    return matchOther(head, span, diagnostics: diagnostics)
  }

  private static func matchOther(_ head: HTTPRequestHead, _ span: RawSpan, diagnostics: Bool) -> Route {
    let path = head.path
    func only(_ allow: String, _ choose: (HTTPMethod) -> Route?) -> Route {
      if head.method == .options { return optionsRoute(head, allow + ", OPTIONS") }
      return choose(head.method) ?? .notAllowed(allow: allow + ", OPTIONS")
    }
    func get(_ route: Route) -> Route {
      only("GET, HEAD") { $0 == .get || $0 == .head ? route : nil }
    }
    switch span.text(path) {
    case "/v1/publish": return only("POST") { $0 == .post ? .batch : nil }
    case "/v1/events":
      return only("GET, HEAD, POST, QUERY") { method in
        switch method {
        case .get, .head: .events
        case .post, .query: .eventsQuery
        default: nil
        }
      }
    case "/v1/history": return get(.history)
    case "/v1/topics": return get(.topics)
    case "/v1/presence": return get(.presence)
    case "/v1/ws": return only("GET") { $0 == .get ? .webSocket : nil }
    case "/mqtt": return only("GET") { $0 == .get ? .mqttSocket : nil }
    case "/v1/session": return only("POST, DELETE") { $0 == .post ? .session : $0 == .delete ? .endSession : nil }
    case "/v1/access": return get(.access)
    case "/v1/owned": return only("GET, HEAD, DELETE") { $0 == .get || $0 == .head ? .owned : $0 == .delete ? .removeOwned : nil }
    case "/v1/consumers": return get(.consumers)
    case "/v1/backup": return get(.backup)
    case "/v1/cluster": return get(.cluster)
    case "/v1/cluster/events": return get(.clusterEvents)
    case "/metrics": return get(.metrics)
    case "/healthz": return get(.alive)
    case "/readyz": return get(.ready)
    case "/readyz/cluster": return get(.readyForMaintenance)
    case "/", "", "/index.html": return get(.page(.index))
    case "/tidings.js": return get(.page(.client))
    case "/dashboard.js": return get(.page(.script))
    case "/messages.js": return get(.page(.messages))
    case "/dashboard.css": return get(.page(.style))
    case "/v1/echo" where diagnostics:
      if head.requestsWebSocket { return head.method == .get ? .echoSocket : .notAllowed(allow: "GET") }
      return only("GET, HEAD, POST") { $0 == .get || $0 == .post || $0 == .head ? .echo : nil }
    case "*": return optionsRoute(head, "GET, HEAD, POST, PUT, DELETE, QUERY, OPTIONS")
    default: break
    }
    if StreamPath.topic(in: path, span) != nil {
      return only("GET, HEAD, POST, PUT, DELETE") { [.get, .head, .post, .put, .delete].contains($0) ? .durableStream : nil }
    }
    if let rest = HTTPPath.rest(of: path, in: span, after: "/v1/consumers/") {
      guard let name = decoded(rest, span) else { return .malformedPath }
      if name.hasSuffix("/ack") {
        return only("POST") { $0 == .post ? .acknowledge(String(name.dropLast(4))) : nil }
      }
      return only("GET, HEAD, DELETE") { $0 == .get || $0 == .head || $0 == .delete ? .consumer(name) : nil }
    }
    if let rest = HTTPPath.rest(of: path, in: span, after: "/v1/cluster/nodes/") {
      guard let name = decoded(rest, span) else { return .malformedPath }
      for command in AdminCommand.allCases where name.hasSuffix("/" + command.rawValue) && name.utf8.count > command.rawValue.utf8.count + 1 {
        return only("POST") { $0 == .post ? .admin(command, String(name.dropLast(command.rawValue.count + 1))) : nil }
      }
    }
    return .unknown
  }

  private static func optionsRoute(_ head: HTTPRequestHead, _ allow: String) -> Route {
    head.fields.contains(.accessControlRequestMethod) ? .preflight : .options(allow: allow)
  }

  private static func decoded(_ range: Range<Int>, _ span: RawSpan) -> String? {
    var buffer = ByteBuffer(capacity: range.count)
    guard PercentCoding.decode(range, in: span, into: &buffer) else { return nil }
    return buffer.withUnsafeBytes { String(validating: $0, as: UTF8.self) }
  }

  /// Whether the request checks the health of the node. It is answered even if the node has reached its connection
  /// limit.
  var isHealthCheck: Bool {
    switch self {
    case .alive, .ready, .metrics: true
    default: false
    }
  }

  /// Whether the response is an endless stream.
  var isLongLived: Bool {
    switch self {
    case .events, .eventsQuery, .clusterEvents, .webSocket, .mqttSocket, .echoSocket: true
    default: false
    }
  }

  /// Whether only a node that belongs to a cluster can respond.
  var requiresCluster: Bool {
    switch self {
    case .publish, .currentValue, .clear, .batch, .events, .eventsQuery, .durableStream, .history, .presence, .webSocket, .mqttSocket, .consumers,
      .consumer, .acknowledge, .owned, .removeOwned, .topics, .backup:
      true
    default: false
    }
  }

  /// Whether the request must wait until all earlier ones on its connection have their responses.
  var waitsForEarlierResponses: Bool {
    switch self {
    case .publish, .clear, .batch, .unknown, .malformedPath, .notAllowed, .preflight, .options, .page, .alive, .ready, .echo: false
    default: true
    }
  }
}

/// A command of an operator for one node.
public enum AdminCommand: String, Sendable, CaseIterable {
  /// Move leadership and clients to other nodes. The node keeps running.
  case drain
  /// End draining.
  case resume
  /// Move everything to other nodes, and leave the cluster permanently.
  case leave
}
