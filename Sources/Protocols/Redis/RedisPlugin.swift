internal import Access
internal import Presence
internal import Core
public import EdgeKit
internal import Synchronization

/// Serves the Redis pub/sub commands on separate listeners.
public struct RedisPlugin: Plugin {
  public static let listeners = [ListenerProtocol.redis]
  public static let options = [prefixOption, messageOption]
  private static let prefixOption = Option(
    "redis-prefix", "TEXT", .text, default: "@redis/",
    "topic prefix for Redis channels; with 'none', Redis clients reach all topics, but channels have no common order",
    mustAgree: true,
    check: { text throws(TextParseError) in
      guard text != "none", !ChannelPrefix.isValid(text) else { return }
      throw TextParseError(
        "write 'none', or @NAME/ with up to \(ChannelPrefix.nameLength) letters, digits, '-', '_' and '.'")
    })
  private static let messageOption = Option(
    "redis-max-message", "SIZE", .size(1024...64 << 20), default: "16MiB, or --max-message if larger",
    "maximum size of a message from a Redis client that has signed in", mustAgree: true)

  private let prefix: String
  private let signedInMessage: Int?
  private let clientIDs = RedisClientIDs()

  public init(prefix: String, signedInMessage: Int? = nil) {
    self.prefix = prefix
    self.signedInMessage = signedInMessage
  }

  public init(_ values: OptionValues) {
    let text = values.text(Self.prefixOption) ?? Self.prefixOption.defaultText
    self.init(prefix: text == "none" ? "" : text, signedInMessage: values.number(Self.messageOption))
  }

  public func install(in registry: Registry) {
    let redis = registry.add(RedisService(registry, ChannelPrefix(prefix), clientIDs, signedInMessage: signedInMessage))
    registry.actAsNode().allowLargerMessages(over: redis.transport) { [unowned redis] in redis.maximumMessage(of: $0) }
    registry.listeners[.redis] = Registry.Listener(
      makeSession: { RedisSession(redis) }, refusal: { Bytes(ListenerProtocol.redis.busyResponse) })
  }
}

extension ListenerProtocol {
  public static let redis = ListenerProtocol(
    "Redis", option: "redis", tlsOption: "redis-tls", applicationProtocols: [],
    busyResponse: "-ERR max number of clients reached\r\n")
}

/// The limits of one client, besides those of `RedisDecoder`.
enum RedisLimits {
  /// The default of `--redis-max-message`. Socket.IO answers `fetchSockets()` with one message, about 700 bytes for
  /// each client of a server.
  static var signedInMessage: Int { 16 << 20 }
  /// How much longer than the largest message a request can be.
  static var extraRequestBytes: Int { 2 << 20 }
  /// The channels or patterns of one request to the shards.
  static var namesPerStep: Int { 256 }
  static var patterns: Int { 1024 }
  /// The budget of pattern-matching steps that all clients of an event loop share in one turn. Once it is used up,
  /// messages wait for a later turn, unless they fit into the client's own `matchingAllowance`. The unit is steps
  /// instead of time, because a client's cost must be known before matching, so that cheap clients can go ahead.
  static var matchingPerTurn: Int { 4 << 20 }
  static var matchingAllowance: Int { 16 << 10 }
  /// The steps that are charged when a client gets another copy of a message, for another pattern.
  static var stepsPerCopy: Int { 1024 }
  /// Publishes without a reply. Further commands wait.
  static var unansweredPublishes: Int { 4096 }
  static var nameLength: Int { 1024 }
}

/// The steps that matching patterns has taken in the current turn of the event loop.
struct MatchingSteps {
  private var turn = Instant.zero
  private var steps = 0

  subscript(now: Instant) -> Int {
    get { turn == now ? steps : 0 }
    set {
      turn = now
      steps = newValue
    }
  }
}

/// Numbers the clients of all event loops of a node.
final class RedisClientIDs: Sendable {
  private let last = Atomic<Int>(0)

  func next() -> Int { last.add(1, ordering: .relaxed).newValue }
}

/// What the Redis clients of an event loop share.
final class RedisService {
  /// The Redis version that Tidings reports and imitates. Client libraries choose their commands by this version.
  static let version = "7.0.15"

  unowned(unsafe) let edge: EdgeContext
  let counts: SubscriberCountService
  let transport: Transport
  let prefix: ChannelPrefix
  let clientIDs: RedisClientIDs
  private let signedInMessage: Int?
  var matching = MatchingSteps()
  private let streams: [(encoder: RedisMessageEncoder, format: EventFormat)]

  fileprivate init(_ registry: Registry, _ prefix: ChannelPrefix, _ clientIDs: RedisClientIDs, signedInMessage: Int?) {
    let transport = registry.transport("redis")
    edge = registry.edge
    counts = registry.service()
    self.transport = transport
    self.prefix = prefix
    self.clientIDs = clientIDs
    self.signedInMessage = signedInMessage
    streams = [RedisMessageEncoder(.two, prefix), RedisMessageEncoder(.three, prefix)].map {
      ($0, registry.addFormat($0, of: transport))
    }
  }

  /// On a node without access rules, every client counts as signed in.
  @inline(__always) func maximumMessage(of client: Client) -> Int {
    let general = edge.clusterSettings.maximumMessage
    let signedIn = signedInMessage ?? max(RedisLimits.signedInMessage, general)
    return edge.isAccessEnforced && !client.access.identity.isSignedIn ? min(general, signedIn) : signedIn
  }

  func stream(_ version: RESPVersion) -> (encoder: RedisMessageEncoder, format: EventFormat) {
    streams[version == .two ? 0 : 1]
  }
}
