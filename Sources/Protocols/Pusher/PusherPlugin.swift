public import Access
internal import Presence
internal import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
internal import Webhooks

/// Pusher's protocol, its HTTP API and its webhooks, on the addresses of HTTP.
public struct PusherPlugin: Plugin {
  public static var applicationSettings: (any ApplicationSettings.Type)? { PusherApplication.self }

  public init() {}

  public func install(in registry: Registry) {
    let service = registry.add(PusherService(registry))
    let call: Route.Handler = { [unowned service] request throws(Problem) in try APICall(request, service).run() }
    service.http.add([.get], "/app/*", [.isLongLived, .acceptsAnyOrigin], authenticator: Handshake.authenticate) {
      [unowned service] request throws(Problem) in try Handshake.open(request, service)
    }
    service.http.add([.get, .post], "/apps/*", authenticator: SignedQuery.authenticate, call)
    // The library for Python leaves out the application here.
    service.http.add([.post], "/users/*/terminate_connections", authenticator: SignedQuery.authenticate, call)
    service.rosters.announcers[Announcements.announcer] = Announcements.message
    service.rosters.announcers[Announcements.announcerOfNumbers] = Announcements.message
    registry.service(PresenceService.self).announcerOfMembers = { [unowned service] topic in
      let application = service.edge.application(named: String(Channel.prefix(of: topic.bytes).dropLast()))
      return application != nil && Channel(topic: topic.bytes)?.kind == .presence ? Announcements.announcer : nil
    }
    registry.service(WebhookFormats.self)[PusherApplication.protocolName] = PusherWebhookFormat(edge: registry.edge)
    registry.answer(Termination.self) { [unowned service] question, reply in
      service.terminate(question.user)
      reply(question)
    }
    registry.answer(ConnectionCount.self) { [unowned service] question, reply in
      reply(ConnectionCount.Answer(count: UInt32(clamping: service.connections[question.application] ?? 0)))
    }
  }
}

enum PusherLimits {
  /// Bytes of the name of a channel, an event or a user.
  static let nameLength = 200
  /// Bytes of an event's data, and of a client's whole message, unless the application has `largeEvents`.
  static let dataBytes = 10 << 10
  static let messageBytes = 32 << 10
  static let channelsPerEvent = 100
  static let eventsPerBatch = 10
  /// Subscriptions and events of a client that wait for their shards. With this many, its input waits.
  static let unanswered = 64
  /// How far the time of a signed request can be from that of the node.
  static let clockToleranceSeconds: Int64 = 600
  static let cacheMilliseconds: UInt32 = 30 * 60 * 1000
  /// A client that is silent for this time gets a ping. After twice this time, it is disconnected.
  static let activitySeconds = 30
}

/// What the Pusher clients of an event loop share.
final class PusherService {
  unowned let edge: EdgeContext
  let http: HTTPService
  let rosters: RosterService
  let transport: Transport
  let encoder = PusherEventEncoder()
  let format: EventFormat
  /// By the name of the application.
  fileprivate private(set) var connections: [String: Int] = [:]
  /// By `Termination.user`: the connections of a user, and how often each was added.
  private var users: [Bytes: [SlotKey: Int]] = [:]

  fileprivate init(_ registry: Registry) {
    edge = registry.edge
    http = registry.service()
    rosters = registry.service()
    transport = registry.transport("pusher")
    format = registry.addFormat(encoder, of: transport)
  }

  func countConnections(_ change: Int, of application: String) {
    let count = connections[application, default: 0] + change
    connections[application] = count > 0 ? count : nil
  }

  /// Registers the connection under a user. Registrations are counted, and each needs its own `remove`.
  func add(_ client: Client, of id: String, in application: String) {
    users[Termination(user: id, in: application).user, default: [:]][client.key, default: 0] += 1
  }

  func remove(_ client: Client, of id: String, in application: String) {
    let user = Termination(user: id, in: application).user
    let count = (users[user]?[client.key] ?? 0) - 1
    users[user]?[client.key] = count > 0 ? count : nil
    if users[user]?.isEmpty == true { users[user] = nil }
  }

  fileprivate func terminate(_ user: Bytes) {
    for key in users[user, default: [:]].keys.sorted(by: { $0.index < $1.index }) {
      guard let client = edge.client(key) else { continue }
      client.noteDisconnect(.administrator)
      client.close(with: .unauthorized, "The application has ended the connections of this user.")
    }
  }
}

/// Ends the connections of a user on all nodes. Each event loop confirms that by returning the question.
struct Termination: ClusterQuestion {
  typealias Answer = Termination

  static let tag: UInt8 = 30
  static let blanks = [Termination(user: Bytes())]

  let user: Bytes

  func coded(by c: Coder) -> Self { Self(user: c.bytes(user, atMost: Topic.maximumLength)) }
}

extension Termination {
  init(user: String, in application: String) { self.init(user: Bytes("\(application)/\(user)")) }
}

/// Asks each event loop for the number of its connections to an application.
struct ConnectionCount: ClusterQuestion {
  struct Answer: Coded {
    static let blanks = [Self(count: 0)]

    let count: UInt32

    func coded(by c: Coder) -> Self { Self(count: c.number(count)) }
  }

  static let tag: UInt8 = 31
  static let blanks = [ConnectionCount(application: "")]

  let application: String

  func coded(by c: Coder) -> Self { Self(application: c.text(application, atMost: Applications.maximumNameLength)) }
}
