internal import Core
internal import EdgeKit
internal import MQTT
internal import MQTTSessions
internal import Reading
internal import ShardAPI
internal import ConsumerGroups
internal import WebSocket

/// The server side of one MQTT connection. `MQTTChannel` implements the protocol. This class carries out the channel's
/// actions with the services of the edge, and reports the results back to the channel.
///
/// - `+Connection` passes input and timers to the channel, and dispatches its actions. Start there.
/// - `+WebSocket` unwraps the input of MQTT over WebSocket.
/// - `+Access` handles credentials, grants and revocations.
/// - `+Publishing` handles PUBLISH and wills, `+Subscriptions` SUBSCRIBE and UNSUBSCRIBE.
/// - `+Delivery` and `+Positions` send messages to a client that is not served by a shared stream.
///
/// All sessions of an event loop share one `MQTTChannelOutput`, which must be empty between two calls of a channel.
/// `withChannel` ensures that by sending the bytes and performing the actions. Any action can end the connection, so
/// code that continues after `withChannel` checks `client.isMQTT`.
///
/// A durable session must be saved before the client sees output that depends on the saved state, such as the packet
/// identifier of a QoS 2 message. `withBufferedChannel` holds such output back.
final class MQTTSession {
  struct Subscription {
    var filter: Filter
    /// The subscription identifier; nil if there is none.
    let identifier: UInt32?
    let qos: MQTTQoS
    let noLocal: Bool
    let retainAsPublished: Bool
    private let retainHandling: MQTTRetainHandling
    /// Whether each message contains its position.
    let wantsPositions: Bool
    /// Whether the client has received a SUBACK for this filter.
    var isConfirmed: Bool
    /// The database snapshot from the subscription's cursor, whose messages are skipped. A stored session does not keep
    /// it.
    var seen: DatabaseSnapshot?

    init(
      filter: Filter, options: MQTTSubscription, identifier: UInt32?, wantsPositions: Bool = false,
      isConfirmed: Bool = false
    ) {
      self.filter = filter
      self.identifier = identifier
      qos = options.qos
      noLocal = options.noLocal
      retainAsPublished = options.retainAsPublished
      retainHandling = options.retainHandling
      self.wantsPositions = wantsPositions
      self.isConfirmed = isConfirmed
    }

    /// Whether the subscription has no option that changes its packets, so that a shared stream can serve it.
    var isPlain: Bool {
      qos == .atMostOnce && !noLocal && !retainAsPublished && identifier == nil && !wantsPositions && seen == nil
    }

    var options: MQTTSubscription {
      var options = MQTTSubscription(filter.bytes, qos)
      options.noLocal = noLocal
      options.retainAsPublished = retainAsPublished
      options.retainHandling = retainHandling
      return options
    }
  }

  struct PendingPublish {
    /// The request number, by which the shard's result finds this publish.
    var sequence: UInt32
    var ticket: MQTTTicket
    /// For QoS 2 in a stored session; otherwise 0.
    var packetIdentifier: UInt16
  }

  final class Publishes {
    /// In the order of `sequence`, because `index(ofRequest:)` uses a binary search.
    var pending = Queue<PendingPublish>()
  }

  /// A SUBSCRIBE that is answered when all its subscriptions are live. Messages that are published after the SUBACK are
  /// then delivered.
  struct PendingSubscribe {
    /// The subscription ID of its cursors.
    var name: String
    var ticket: MQTTTicket
    var codes: [MQTTReasonCode]
    /// The groups that are not ready yet.
    var groups: Set<ObjectIdentifier> = []
    var filters: [Bytes] = []
    /// Those of `filters` that name a group.
    var sharedFilters: Set<Bytes> = []
    /// The filters for whose groups a shard has no room.
    var rejected: Set<Bytes> = []

    var finalCodes: [MQTTReasonCode] {
      var result = codes
      for index in filters.indices where rejected.contains(filters[index]) { result[index] = .quotaExceeded }
      return result
    }
  }

  /// The packet whose credentials are being checked.
  indirect enum PendingSignIn {
    case connect(MQTTConnect)
    case authentication
    case publish(MQTTTicket)
  }

  /// State that only a busy client has. It is allocated on demand, to keep idle clients small.
  struct Pending: UsuallyUnused {
    var signIn: PendingSignIn?
    /// In the order of arrival. Only the first SUBSCRIBE can be answered, so SUBACKs keep that order.
    var subscribes: [PendingSubscribe] = []
    /// When to repeat a failed read.
    var readRetryAt: RunningInstant?
    /// Current values that wait for the receive window.
    var backlog = MQTTBacklog()
    /// Messages that were acknowledged but not published since the last report, and the earliest time of the next
    /// report.
    var dropped: (count: Int, nextReportAt: Instant)?
    /// For how many seconds the client has been gone while its input waits.
    var lingering: UInt8 = 0
    /// Set if the connection ended without DISCONNECT.
    var will = SessionClosing.WillAction.discard
    /// Set while the end of the connection waits for the start of the subscriptions that preceded DISCONNECT.
    var closesAt: RunningInstant?

    var isUnused: Bool {
      signIn == nil && subscribes.isEmpty && readRetryAt == nil && backlog.isEmpty && dropped == nil && lingering == 0
        && will == .discard && closesAt == nil
    }
  }

  /// Decodes the WebSocket frames around the MQTT packets; nil over TCP.
  let framing: MQTTFraming?
  /// Identifies the session in the cluster; nil until the client has signed in. The name begins with the owner, so that
  /// nobody can take over the session of another user.
  var sessionName: CompactBytes?
  /// The stored state of the session; nil for a client without identifier, will and session.
  var persistence: MQTTSessionPersistence?
  var subscriptions = MQTTSubscriptionTable()
  /// Shared subscriptions. They are not in `subscriptions`.
  @OnDemand var sharedSubscriptions: MQTTSharedSubscriptions
  var subscriptionMemory = CompactCursors()
  /// The publishes that wait for their shard. Allocated by the first publish, and freed by `releaseIdleMemory`.
  var publishes: Publishes?
  /// Charges the topic aliases and the copies of the filters to the client's memory budget.
  var memory: Reservation?
  @OnDemand var pending: Pending
  unowned(unsafe) let mqtt: MQTTService
  var edge: EdgeContext { mqtt.edge }
  // The channel is followed by the small properties, which fill the padding in its last word.
  var channel: MQTTChannel
  /// Identifies the client's own messages in the log, for the option No Local.
  var publisher: UInt32

  init(_ mqtt: MQTTService, framing: MQTTFraming? = nil) {
    self.mqtt = mqtt
    channel = MQTTChannel(sharing: mqtt.channelSettings, at: mqtt.edge.runningTime)
    publisher = UInt32(truncatingIfNeeded: mqtt.edge.randomNumber()) | 1
    self.framing = framing
  }

  /// The session's name without the owner. Empty while `sessionName` is nil.
  var clientIdentifier: Bytes { Owner.unqualify(sessionName?.bytes ?? Bytes()) }

  /// The owner of the session, and of its keys and groups. It remains if the client replaces its token.
  var owner: Owner { Owner(of: sessionName?.bytes ?? Bytes()) }

  /// Frees what only a busy client needs.
  func releaseIdleMemory() {
    channel.releaseIdleMemory()
    if publishes?.pending.isEmpty == true { publishes = nil }
  }

  /// The client is about to receive a SUBACK for these filters.
  func confirm(_ filters: [Bytes]) {
    for filter in filters.compactMap(mqtt.filter) { subscriptions[filter]?.isConfirmed = true }
    sharedSubscriptions.confirm(filters)
  }

  /// The subscriptions to store with the session: those that a SUBACK has confirmed.
  var savedSubscriptions: [MQTTSessionState.Subscription] {
    subscriptions.all.filter(\.isConfirmed).map {
      MQTTSessionState.Subscription($0.options, identifier: $0.identifier ?? 0)
    }
      + sharedSubscriptions.saved
  }

  func nextToken() -> UInt64 {
    mqtt.lastToken += 1
    return mqtt.lastToken
  }

  /// Returns a name for the cursors of one SUBSCRIBE.
  func nextSubscribeName() -> String { "s\(nextToken())" }

  /// The format of the shared stream that the client can join, or `individual`. Shared streams contain only plain QoS 0
  /// messages. A client with a maximum packet size is always served individually, because the node's largest message
  /// can be raised at any time.
  var format: EventFormat {
    guard subscriptions.totals.individual == 0, !channel.usesTopicAliases,
      channel.maximumDeliverySize >= RecordView.maximumLength
    else {
      return .individual
    }
    return mqtt.format(isV5: channel.version == .v5, isFramed: framing != nil)
  }

  /// How to send a message to this client; nil if none of its subscriptions match.
  func delivery(of record: RecordView, isCurrent: Bool) -> MQTTDelivery? {
    let topic = record.topic
    let isOwn = record.publisher == publisher
    var found: MQTTDelivery?
    subscriptions.forEach(matching: topic) { subscription in
      if (isOwn && subscription.noLocal) || subscription.seen?.contains(record) == true { return }
      var delivery = found ?? MQTTDelivery(.atMostOnce)
      delivery.qos = max(delivery.qos, subscription.qos)
      if subscription.retainAsPublished, record.flags.contains(.retain) || record.flags.contains(.clear) {
        delivery.isRetained = true
      }
      if let identifier = subscription.identifier { delivery.subscriptionIdentifiers.append(identifier) }
      found = delivery
    }
    guard var delivery = found else { return nil }
    delivery.qos = min(delivery.qos, MQTTRecordProperties.qos(of: record))
    if isCurrent { delivery.isRetained = true }
    return delivery
  }
}

/// Current values for a new subscription that wait for the client's receive window. It contains the result of one read
/// at most, because nothing more is read while any are waiting.
struct MQTTBacklog {
  private var records: [Bytes] = []
  private var first = 0

  var isEmpty: Bool { first == records.count }
  var next: Bytes? { isEmpty ? nil : records[first] }

  /// The tokens that identify the values in the stored session.
  func tokens(among shards: ShardMap) -> [UInt64] {
    records[first...].map { record in
      record.withUnsafeBytes { bytes in
        let view = RecordView(trusting: bytes.baseAddress.unsafelyUnwrapped)
        return MQTTDeliveryToken.make(shards.shard(of: view.topic), view.offset, isCurrent: true)
      }
    }
  }

  mutating func append(_ record: RecordView) { records.append(Bytes(copying: record.encoded)) }

  mutating func removeFirst() {
    first += 1
    if isEmpty {
      records.removeAll()
      first = 0
    }
  }
}

/// Decodes MQTT over WebSocket. Packets can be split across WebSocket messages.
final class MQTTFraming {
  var receiver: WebSocketReceiver
  /// Received bytes that the channel has not accepted yet.
  var input = ByteBuffer()

  init(maximumMessage: Int) {
    receiver = WebSocketReceiver(role: .server, allowsCompression: false, maximumMessageSize: maximumMessage)
  }
}
