public import Core
public import Reading
public import Security
public import ShardAPI

/// A protocol that clients speak. Each client has an object of its own, unless the protocol keeps no state.
///
/// It is called with input, events and results, and answers with the commands of the `Client`. It has no socket and no
/// clock.
///
/// ```
///   socket ─▶ receive ─▶ ClientProtocol ─ publish, subscribe, … ─▶ Client ─▶ shards
///   socket ◀─ output ◀───┘      ▲─ publishFinished, events ◀───────┘
/// ```
public protocol ClientProtocol: AnyObject {
  /// The edge reads it when the client begins to speak the protocol, so it must not change.
  var profile: ClientProfile { get }
  /// The state that the edge needs when it drains or is full, and when access rules change.
  func status(of client: Client) -> ClientStatus

  /// Handles input, and returns how many bytes it has consumed. The rest is passed again, with newer input after it.
  /// It may be changed in place, for example to unmask it.
  ///
  /// The edge passes input in portions, and lets other clients go first when the turn's time is used up. If little
  /// input can be much work, as after decompression, also call `yieldTurn` between two messages.
  ///
  /// The edge assumes that the protocol keeps what it consumes, and counts that as the client's memory until
  /// `releaseInput`, unless the protocol has the trait `keepsNoInput`.
  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int
  /// Whether further input must wait, for example for a response.
  func isInputPaused(_ client: Client) -> Bool
  /// Pass the events that need nothing special to `handleByDefault`.
  func handle(_ event: ClientEvent, _ client: Client)
  func handle(_ event: SubscriptionEvent, _ client: Client)
  /// The result of a message that was published with this number.
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client)
  /// Only with `deliversItself`. Returns false, and writes nothing, if the client accepts no more until
  /// `continueReading`.
  func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool
  /// Only with `encodesOutput`. Replaces the output after `OutputQueue.encodedCount` by the bytes to send.
  func encodeOutput(_ client: Client)
  /// Only with `encodesOutput`. The client has caught up, and is about to join a shared stream, whose bytes no protocol
  /// can encode. So the protocol must either end the connection or let the client speak a protocol without this trait.
  func finishEncoding(_ client: Client)
}

/// How the edge treats the clients of a protocol.
public struct ClientProfile {
  /// What status and metrics call them.
  public let transport: Transport
  public let traits: ClientTraits
  /// Nil if a client has one subscription at most.
  public let subscriber: (any Subscriber)?

  public init(_ transport: Transport, traits: ClientTraits = [], subscriber: (any Subscriber)? = nil) {
    self.transport = transport
    self.traits = traits
    self.subscriber = subscriber
  }
}

/// The state of a client that only its protocol knows.
public struct ClientStatus {
  /// Whether the client waits for nothing and can be disconnected without notice.
  public let isIdle: Bool
  /// The edge ends the client's access when the client loses this permission. Its subscriptions and `filter` are
  /// checked anyway.
  public let needs: AccessNeed?
  /// The identifier that the client has given itself; empty if it has none.
  public let name: Bytes
  /// Whether the client signs in only to look at the state of the node. That is possible before the node has the
  /// revocations of its cluster.
  public var onlyInspects = false
  /// Whether other clients use this connection. They sign in by themselves, so it has no user.
  public var carriesClients = false
  /// Whether an unauthenticated client may stay beyond its time to sign in, as the health check of a balancer must.
  public var needsNoPermission = false
  /// Whether the client waits for the response to a request that changes nothing. If the client has closed its sending
  /// side, the edge ends such a wait within two seconds.
  public var awaitsRead = false
  /// For a client without subscriptions that gets messages in another way. Administrators see it as its subscription.
  /// The client needs the permission for it.
  public var filter: Filter?
  public var terms: ClientTerms?
  /// When the client has last shown that it is there. It stays zero for a client that cannot send.
  public var lastInput = RunningInstant.zero

  public init(isIdle: Bool = false, needs: AccessNeed? = nil, name: Bytes = Bytes()) {
    self.isIdle = isIdle
    self.needs = needs
    self.name = name
  }
}

/// What a client must be allowed for as long as its protocol serves it.
public enum AccessNeed {
  case subscribe(Bytes)
  /// For a message that is published after the client has gone. A `TopicGrant` ends before that, so it does not count.
  case publishLater(Bytes)
  case privilege(Permissions.Privilege)
}

public struct ClientTraits: OptionSet, Sendable {
  public let rawValue: UInt8
  public init(rawValue: UInt8) { self.rawValue = rawValue }

  /// Input is not passed to `receive`.
  public static var discardsInput: ClientTraits { ClientTraits(rawValue: 1) }
  /// Outside of a shared stream, the protocol gets each message and gap. Otherwise the edge writes them with the
  /// encoder of the format.
  public static var deliversItself: ClientTraits { ClientTraits(rawValue: 2) }
  /// What the client has sent is handled even if it has gone without reading the replies. The connection ends with its
  /// input.
  public static var finishesInput: ClientTraits { ClientTraits(rawValue: 4) }
  /// Beyond the limit `messages`, the edge lets the input wait instead of refusing messages; see `isThrottled`.
  public static var waitsForRate: ClientTraits { ClientTraits(rawValue: 8) }
  /// The protocol keeps none of the input that it consumes, so it need not call `releaseInput`.
  public static var keepsNoInput: ClientTraits { ClientTraits(rawValue: 16) }
  /// The connection exists for its `CarriedSocket`s, which sign in by themselves.
  public static var isCarrier: ClientTraits { ClientTraits(rawValue: 32) }
  /// Nothing is sent before it has passed through `encodeOutput`, for example to compress it.
  public static var encodesOutput: ClientTraits { ClientTraits(rawValue: 64) }
  /// See `NodeAuthority.startClient`. It has no effect in a profile.
  package static var isOfNode: ClientTraits { ClientTraits(rawValue: 128) }
}

/// What most protocols do.
extension ClientProtocol {
  public func status(of client: Client) -> ClientStatus { ClientStatus() }
  public func isInputPaused(_ client: Client) -> Bool { client.output.pendingBytes > RequestLimits.queuedResponseBytes }
  public func handle(_ event: ClientEvent, _ client: Client) { client.handleByDefault(event) }
  public func handle(_ event: SubscriptionEvent, _ client: Client) { client.handleByDefault(event) }
  public func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {}
  public func deliver(_ record: RecordView, _ shard: ShardID, isCurrent: Bool, _ client: Client) -> Bool { false }
  public func encodeOutput(_ client: Client) {}
  public func finishEncoding(_ client: Client) {}
}

/// What happens to a client.
public enum ClientEvent {
  case started
  /// Everything that has arrived has been passed to `receive`.
  case inputHandled
  /// The client has received all output, and accepts more.
  case outputSent
  case timer
  /// A feature tells the client something that is not a message of a topic.
  case notice(Notice)
  /// Others rely on the client being there. The protocol asks it for a sign of life, if it can; see
  /// `ClientStatus.lastInput`.
  case probe
  /// There was no sign of life for a heartbeat after `probe`. The protocol ends the connection or the request.
  case silent

  /// The answer to the client's credentials, if `signIn` could not give it immediately.
  case signedIn(SignInResult)
  /// An unauthenticated client's time to sign in is over. The protocol can say so; then the edge closes the connection.
  case signInExpired
  /// The client's credentials expire soon.
  case accessExpires(at: WallTime)
  /// The client may no longer do what it is doing.
  case accessEnded(AccessEnd)
  /// Comes each second while the client `isThrottled`, and once when that has ended.
  case throttleChecked

  /// The client should connect to another node.
  case drain
  /// The client has closed its sending side, which usually means that it has gone. Unlike `inputEnded`, this arrives
  /// while the input is paused, and again after `speak`. A request that waits for news should be answered now.
  case peerShutDown
  /// The client sends nothing more, and all its input has been passed to `receive`.
  case inputEnded
  /// The client has closed the connection completely.
  case disconnected
  /// Nothing can be sent or received any longer.
  case socketFailed
  /// The connection closes when its output is sent. The protocol appends what must come last.
  case closing
  /// The connection ends. Its subscriptions still exist.
  case ended
}

/// What happens to the subscriptions of a client.
public enum SubscriptionEvent {
  /// The starts of these subscriptions are known, see `Client.positions`. The only subscription of a client is not
  /// listed.
  case started([SubscriptionCursor])
  /// The edge is about to write the first thing for the only subscription of a client.
  case outputBegins
  /// Some messages no longer exist, or a cursor is not valid here. Only with `deliversItself`.
  case gap(SubscriptionGap)
  /// From now on, a `Subscriber` receives a stream that it shares with others who have these filters, and the
  /// heartbeats of that stream.
  case joinedStream([Filter])
  case leftStream
  /// No subscription is behind.
  case caughtUp
  /// The subscription with this name has ended, because all its topics are closed.
  case closed(String)
  /// The client may no longer receive these filters. Its other ones continue.
  case revoked([Filter])
  /// A read has failed. `continueReading` repeats it.
  case failed(ShardError)
  /// The budget of the user does not cover the subscriptions. Nothing is delivered.
  case overBudget
}

extension ClientCommands {
  /// Ends the connection if it cannot or may not continue, and ignores all other events.
  @inline(__always) public func handleByDefault(_ event: ClientEvent) {
    switch event {
    case .inputEnded, .socketFailed: close()
    case .drain, .accessEnded: closeWhenSent()
    default: break
    }
  }

  /// If a protocol cannot report a gap or a revocation, its client is disconnected, so that no message is missed
  /// unnoticed.
  public func handleByDefault(_ event: SubscriptionEvent) {
    switch event {
    case .gap, .revoked, .failed, .overBudget: closeWhenSent()
    case .closed: if session.profile.subscriber == nil { closeWhenSent() }
    case .started, .outputBegins, .joinedStream, .leftStream, .caughtUp: break
    }
  }
}
