internal import Clocks
public import Core
public import EdgeKit
internal import HTTP
internal import HTTPServer
public import MQTT
internal import MQTTSessions
internal import ShardAPI
internal import ConsumerGroups
internal import Synchronization

/// MQTT 3.1, 3.1.1 and 5.0, on addresses of its own and over WebSocket at `/mqtt`.
public struct MQTTPlugin: Plugin {
  public static let listeners = [ListenerProtocol.mqtt]
  public static let options = MQTTOptions.all

  public var settings: MQTTSettings
  private let clients = MQTTClientCount()

  public init(_ settings: MQTTSettings) { self.settings = settings }

  public init(_ values: OptionValues) { settings = MQTTOptions.settings(from: values) }

  public func install(in registry: Registry) {
    let mqtt = registry.add(MQTTService(registry, settings, clients))
    registry.listeners[.mqtt] = Registry.Listener(makeSession: { MQTTSession(mqtt) })
    registry.service(HTTPService.self).add([.get], "/mqtt", .isLongLived) { [unowned mqtt] request throws(Problem) in
      try mqtt.upgrade(request)
    }
    registry.requests.append(
      Registry.Batch(isDue: { !mqtt.sessions.registry.urgentSaves.isEmpty }, flush: mqtt.sessions.saveUrgent))
    registry.receive[.sessions] = mqtt.sessions.receive
    registry.everySecond += [mqtt.systemTopics.refresh, mqtt.groups.retryPostponedClaims]
    registry.reports.append(mqtt.report)
    registry.settingsChanged.append(mqtt.limitPackets)
  }
}

public struct MQTTSettings: Sendable {
  public var channel = MQTTChannelSettings()
  /// Whether the node serves MQTT at all.
  public var isOn = true
  /// How often a connection without a deadline is checked.
  public var idleCheckInterval = TimeSpan.seconds(60)
  /// The minimum time between saves of a session: after QoS 1 progress, and if only its cursors have moved.
  public var saveInterval = TimeSpan.seconds(1)
  public var idleSaveInterval = TimeSpan.seconds(600)
  /// When a node drains: how many seconds its clients have to reconnect before their wills are published.
  public var drainWillDelay: UInt32 = 10
  /// The delay before a failed read is repeated.
  public var readRetryDelay = TimeSpan.milliseconds(250)

  public init() {}
}

extension ListenerProtocol {
  public static let mqtt = ListenerProtocol(
    "MQTT", option: "mqtt", tlsOption: "mqtts", defaultPort: 1883, applicationProtocols: ["mqtt"])
}

/// The clients of all event loops of a node whose CONNECT was accepted.
final class MQTTClientCount: Sendable {
  private let now = Atomic<Int>(0)
  private let most = Atomic<Int>(0)

  var current: Int { now.load(ordering: .relaxed) }
  /// The highest number since the start.
  var highest: Int { most.load(ordering: .relaxed) }

  func change(by change: Int) { most.max(now.add(change, ordering: .relaxed).newValue, ordering: .relaxed) }
}

/// What the MQTT clients of an event loop share.
final class MQTTService {
  unowned(unsafe) let edge: EdgeContext
  let authority: any NodeAuthority
  let http: HTTPService
  private(set) var settings: MQTTSettings
  private(set) var channelSettings: MQTTSharedSettings
  let clients: MQTTClientCount
  let transport: Transport
  /// PUBLISH packets with QoS 0 and nothing that is specific to a subscriber: 3.1.1 and 5.0, and both in WebSocket
  /// messages.
  private let formats: [EventFormat]
  /// The subscriptions of all connected clients.
  var throttledMessages = 0
  var subscriptionCount = 0
  let sessions: MQTTSessionService
  let groups: SharedSubscriptionService
  let systemTopics: SystemTopicService
  var redelivery: Redelivery { Redelivery(mqtt: self) }
  /// The output of the channels. It is empty between two calls.
  var output = MQTTChannelOutput()
  /// The last message that was rendered for individual clients: as 3.1.1, as 5.0, and as 5.0 with its position.
  var rendered = [MQTTRenderedMessage(.v311), MQTTRenderedMessage(.v5), MQTTRenderedMessage(.v5)]
  /// The traffic of this event loop's clients. `totals` adds what is counted elsewhere.
  var traffic = MQTTTraffic()
  var lastToken: UInt64 = 0
  /// How many violations were added to the edge's protocol errors.
  private var reportedViolations = 0

  fileprivate init(_ registry: Registry, _ settings: MQTTSettings, _ clients: MQTTClientCount) {
    edge = registry.edge
    authority = registry.actAsNode()
    http = registry.service()
    self.settings = settings
    self.clients = clients
    channelSettings = MQTTSharedSettings(settings.channel)
    let transport = registry.transport("mqtt")
    self.transport = transport
    formats = [false, true].flatMap { isFramed in
      [MQTTVersion.v311, .v5].map { registry.addFormat(MQTTEventEncoder($0, isFramed: isFramed), of: transport) }
    }
    sessions = MQTTSessionService(registry)
    groups = SharedSubscriptionService(registry.service())
    systemTopics = SystemTopicService(at: edge.now)
    sessions.mqtt = self
    groups.mqtt = self
    systemTopics.mqtt = self
    sessions.timer = registry.addTimer(sessions.timerFired)
  }

  /// The space for topic and properties in a packet, in addition to the largest message.
  private static let packetOverhead = 64 << 10

  /// Connected clients with 5.0 keep the limit that their CONNACK has named.
  fileprivate func limitPackets() {
    settings.channel.maximumPacketSize = edge.clusterSettings.maximumMessage + Self.packetOverhead
    channelSettings = MQTTSharedSettings(settings.channel)
  }

  func format(isV5: Bool, isFramed: Bool) -> EventFormat { formats[(isFramed ? 2 : 0) + (isV5 ? 1 : 0)] }

  fileprivate func upgrade(_ request: Request) throws(Problem) {
    guard settings.isOn else {
      throw Problem(.notFound, "This node does not serve MQTT: it was started with --mqtt off.")
    }
    try request.upgrade(protocols: ["mqtt", "mqttv3.1"], allowsCompression: false) { chosen, _ throws(Problem) in
      // The client must offer the subprotocol ([MQTT-6.0.0-3]).
      guard chosen != nil else {
        throw Problem(.badRequest, "This address supports only MQTT over WebSocket. Request the subprotocol mqtt.")
      }
      try request.refuseParametersOfWebSocket()
      return MQTTSession(self, framing: MQTTFraming(maximumMessage: settings.channel.maximumPacketSize))
    }
  }

  // MARK: Counters

  /// Adds up counters that are kept in several places.
  var totals: MQTTTraffic {
    var total = traffic
    total.packetsReceived = output.counters.packetsReceived
    total.publishesSent += transport.deliveries
    total.publishesDropped = output.counters.deliveriesTooLarge
    total.payloadBytesSent += transport.payloadBytes
    total.packetsSent = output.counters.responsesSent + total.publishesSent
    total.bytesSent += transport.sharedBytes
    return total
  }

  fileprivate func report(_ report: inout PluginReport) {
    let counters = output.counters
    edge.counters.protocolErrors += counters.violations - exchange(&reportedViolations, with: counters.violations)
    report.values.append(
      MQTTReport(subscriptions: subscriptionCount, traffic: totals, load: systemTopics.publisher.load))
    if edge.id == EdgeLoopID(0) { report.totals[MQTTReport.clientsName] = clients.current }
    for reason in MQTTReasonCode.allCases where reason.isFailure {
      report.count(
        "tidings_mqtt_refusals_total", "Refusals to MQTT clients, by MQTT 5 reason code.", counters[reason],
        label: ("reason", reason.text))
    }
    report.count(
      "tidings_mqtt_dropped_messages_total",
      "Messages that were refused without telling their client: those with QoS 0, and any before MQTT 5.",
      counters.messagesDropped)
    report.count(
      "tidings_mqtt_throttled_messages_total",
      "Messages beyond the limit 'messages'. They were published, and their client's next packets had to wait.",
      throttledMessages)
    report.count(
      "tidings_mqtt_violations_total", "MQTT connections closed because the client violated the protocol.",
      counters.violations)
    report.count(
      "tidings_mqtt_connect_missing_total", "MQTT connections closed because the first packet was not CONNECT.",
      counters.missingConnects)
    report.count(
      "tidings_mqtt_connect_timeouts_total", "MQTT connections closed because the client sent no CONNECT.",
      counters.connectTimeouts)
    report.count(
      "tidings_mqtt_unknown_acknowledgements_total", "Acknowledgements that match no unacknowledged message.",
      counters.unknownAcknowledgements)
    report.count(
      "tidings_mqtt_too_large_total", "Packets that were not sent because they are too large for the client.",
      counters.deliveriesTooLarge + counters.responsesTooLarge)
  }
}
