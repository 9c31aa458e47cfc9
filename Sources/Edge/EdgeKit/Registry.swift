public import Access
public import Clocks
public import Core
public import ShardAPI

/// A protocol, or the part of a feature that runs in the edge. One value serves all event loops of a node.
public protocol Plugin: Sendable {
  /// The protocols for which the node offers addresses. `install` says what serves their clients, see
  /// `Registry.listeners`.
  static var listeners: [ListenerProtocol] { get }
  /// Its options of `tidings serve`, apart from the addresses. It reads them from the `OptionValues` with which it is
  /// created.
  static var options: [Option] { get }
  /// Their heading in the help, if it has no listeners.
  static var optionsTitle: String { get }
  /// For a protocol with keys of its own: what it reads from the file of `--applications`.
  static var applicationSettings: (any ApplicationSettings.Type)? { get }
  /// Creates what the plug-in needs on one event loop. The plug-ins that precede it in the node's list are installed
  /// already.
  func install(in registry: Registry)
}

extension Plugin {
  public static var listeners: [ListenerProtocol] { [] }
  public static var options: [Option] { [] }
  public static var optionsTitle: String { "Clients" }
  public static var applicationSettings: (any ApplicationSettings.Type)? { nil }
}

/// The services, listeners and callbacks that the plug-ins of one event loop have registered. The edge calls them in
/// the order of registration, and knows no plug-in by name.
public final class Registry {
  /// Work that collects during a turn.
  public struct Batch {
    package let isDue: () -> Bool
    package let flush: () -> Void

    public init(isDue: @escaping () -> Bool, flush: @escaping () -> Void) {
      self.isDue = isDue
      self.flush = flush
    }
  }

  public struct Listener {
    package let makeSession: () -> any ClientProtocol
    package let refusal: () -> Bytes

    /// `refusal` is what a client is told if the node has reached its connection limit.
    public init(makeSession: @escaping () -> any ClientProtocol, refusal: @escaping () -> Bytes = { Bytes() }) {
      self.makeSession = makeSession
      self.refusal = refusal
    }
  }

  public unowned let edge: EdgeContext
  public let leaders: Leaders
  public var listeners: [ListenerProtocol: Listener] = [:]
  /// Requests to the shards. They are sent before the publishes of the turn.
  public var requests: [Batch] = []
  /// Output of connections that carry other connections. It is written last.
  public var carriedOutput: [Batch] = []
  public var everySecond: [() -> Void] = []
  /// Called every second, and soon after the status of the cluster has changed.
  public var statusChanged: [() -> Void] = []
  /// Called when `EdgeState.clusterSettings` have changed.
  public var settingsChanged: [() -> Void] = []
  /// Called for each split, when `EdgeState.shardMap` has grown by the child. Afterwards, the open requests to the
  /// parent that have no `RequestHome` are answered with `ShardError.split`.
  public var shardSplit: [(_ parent: ShardID, _ child: ShardID) -> Void] = []
  public var reports: [(inout PluginReport) -> Void] = []
  /// Get what a feature sends to its service, and the results of tickets that the service owns. They return false if it
  /// is not valid.
  public var receive: [Ticket.Owner: (ShardReply) -> Bool] = [:]
  /// Whether a plug-in calls `NodeControl.share`. Until it does, clients that sign in wait.
  public var providesStoredAccess = false
  public var topicHolders: [any TopicHolder] = []
  public var clientChanged: [(Client, ClientChange) -> Void] = []
  public var subscriptionChanged: ((Client, SubscriptionChange) -> Void)?
  /// Called when a client has signed in with the secret of a device. With HTTP, that is every request.
  public var deviceSignedIn: ((Client) -> Void)?
  /// Stores what has been sent for a subscription whose `StoredCursor` is acknowledged automatically.
  public var storeCursor: ((_ name: String, Cursor, _ account: Account) -> Void)?

  package private(set) var transports: [Transport] = []
  package private(set) var formats: [(encoder: any EventEncoder, transport: Transport)] = []
  package private(set) var timers: [() -> Void] = []
  /// By the tag of a `ClusterQuestion`. The reply is nil if the question or its answer is not valid.
  package var questions: [UInt8: (Bytes, _ reply: @escaping (Bytes?) -> Void) -> Void] = [:]
  private var services: [AnyObject] = []
  private let authority: any NodeAuthority

  package static var timerKind: UInt8 { 9 }

  package init(_ edge: EdgeContext, _ authority: any NodeAuthority) {
    self.edge = edge
    self.authority = authority
    leaders = Leaders(edge)
  }

  /// Most plug-ins do not need this. `PluginAPITests` lists those that call it, each with its reason.
  public func actAsNode() -> any NodeAuthority { authority }

  /// Keeps an object for as long as the edge exists, and offers it to later plug-ins.
  @discardableResult public func add<Service: AnyObject>(_ service: Service) -> Service {
    services.append(service)
    return service
  }

  public func service<Service: AnyObject>(_ type: Service.Type = Service.self) -> Service {
    guard let service = services.lazy.compactMap({ $0 as? Service }).first else {
      preconditionFailure("install the plug-in of \(type) first")
    }
    return service
  }

  /// Plug-ins that use the same name get the same object.
  public func transport(_ name: String) -> Transport {
    if let known = transports.first(where: { $0.name == name }) { return known }
    transports.append(Transport(name, index: transports.count))
    return transports[transports.count - 1]
  }

  public func addFormat(_ encoder: any EventEncoder, of transport: Transport) -> EventFormat {
    formats.append((encoder, transport))
    return EventFormat(index: UInt8(formats.count))
  }

  /// Returns the key to schedule.
  public func addTimer(_ fired: @escaping () -> Void) -> TimerKey {
    timers.append(fired)
    return TimerKey(PollToken(kind: Self.timerKind, SlotKey(index: UInt32(timers.count - 1), generation: 0)).rawValue)
  }

}

/// A protocol that clients speak from their first byte on. Each has its own addresses.
public struct ListenerProtocol: Hashable, Sendable {
  /// What the help text and the log call it.
  public let title: String
  /// The names of the options for its plain and its encrypted address.
  public let option: String
  public let tlsOption: String
  /// Without its option, the node listens on this port of the loopback address, unless the port is taken. With nil, it
  /// does not listen then.
  public let defaultPort: UInt16?
  /// The names with which clients choose it on an encrypted connection (ALPN, RFC 7301). The first is preferred.
  public let applicationProtocols: [String]
  /// Whether an orchestrator checks the node through it. Some connections are reserved for that.
  public let servesHealthChecks: Bool
  /// What a client is told if the node has no file descriptor left for it.
  public let busyResponse: String

  public init(
    _ title: String, option: String, tlsOption: String, defaultPort: UInt16? = nil, applicationProtocols: [String],
    servesHealthChecks: Bool = false, busyResponse: String = ""
  ) {
    self.title = title
    self.option = option
    self.tlsOption = tlsOption
    self.defaultPort = defaultPort
    self.applicationProtocols = applicationProtocols
    self.servesHealthChecks = servesHealthChecks
    self.busyResponse = busyResponse
  }

  public static func == (one: Self, other: Self) -> Bool { one.option == other.option }
  public func hash(into hasher: inout Hasher) { hasher.combine(option) }
}

/// How clients are connected, as status and metrics call it, and what they have received from one event loop.
public final class Transport {
  public let name: String
  package let index: Int
  package var connections = 0
  /// See `NodeAuthority.allowLargerMessages`.
  package var messageLimit: ((Client) -> Int)?
  /// Messages, and the bytes of their payloads.
  public package(set) var deliveries = 0
  public package(set) var payloadBytes = 0
  /// The bytes that were sent from memory that several clients share.
  public package(set) var sharedBytes = 0
  /// The time from the acceptance of a message by its shard's leader until it was written.
  package var latency = LatencyHistogram()

  package init(_ name: String, index: Int) {
    self.name = name
    self.index = index
  }
}

/// A feature that keeps state for clients on topics that they need a permission for.
public protocol TopicHolder: AnyObject {
  /// The topics that the client uses but is no longer allowed to use, for example because it has become another user.
  func forbiddenTopics(of client: Client) -> [Topic]
  func remove(_ topics: [Topic], of client: Client)
  func clientEnded(_ client: Client)
}
