import Core
import MQTT
import TestSupport

/// The output of a channel after one event. Actions are described as text.
struct ChannelResponse: Equatable, CustomStringConvertible {
  var bytes: [UInt8]
  var actions: [String]

  init(_ bytes: [UInt8] = [], _ actions: String...) {
    self.bytes = bytes
    self.actions = actions
  }

  init(actions: [String]) {
    bytes = []
    self.actions = actions
  }

  static let nothing = ChannelResponse()

  var description: String {
    let hex = bytes.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined(separator: " ")
    return "[\(hex)] \(actions)"
  }
}

/// A channel with a caller that does nothing automatically.
final class ChannelHarness {
  private var channel: MQTTChannel
  private var output = MQTTChannelOutput()
  let version: MQTTVersion
  var now = RunningInstant.zero
  /// The bytes that the channel has not consumed.
  private(set) var rest: [UInt8] = []
  /// The requests without a result, in their order.
  var publishes: [MQTTPublishRequest] = []
  var subscribes: [MQTTSubscribeRequest] = []
  var unsubscribes: [MQTTUnsubscribeRequest] = []
  private(set) var wills: [MQTTWill] = []

  /// Settings with which CONNACK contains no properties.
  static let plain: MQTTChannelSettings = {
    var settings = MQTTChannelSettings()
    settings.receiveMaximum = 0xffff
    settings.maximumPacketSize = 5 + MQTTVariableInteger.maximum
    settings.topicAliasMaximum = 0
    settings.isSharedSubscriptionAvailable = true
    return settings
  }()

  static func settings(_ change: (inout MQTTChannelSettings) -> Void) -> MQTTChannelSettings {
    var settings = plain
    change(&settings)
    return settings
  }

  /// Creates a channel before CONNECT.
  init(_ version: MQTTVersion, _ settings: MQTTChannelSettings = ChannelHarness.plain) {
    self.version = version
    channel = MQTTChannel(settings: settings, at: .zero)
  }

  /// Creates a channel with an accepted client. Clients with 5.0 request no reason strings, so that error responses are
  /// short.
  static func connected(
    _ version: MQTTVersion, _ settings: MQTTChannelSettings = plain, session: MQTTSessionState? = nil,
    _ change: (inout MQTTConnect) -> Void = { _ in }
  ) -> ChannelHarness {
    let scene = ChannelHarness(version, settings)
    var connect = MQTTConnect(version, clientIdentifier: Bytes("c"))
    if version == .v5 { connect.properties.requestProblemInformation = false }
    connect.isCleanStart = session == nil
    change(&connect)
    let said = scene.receive(written { connect.append(into: &$0) })
    precondition(said.actions.count == 1 && scene.isPaused, "CONNECT was answered \(said)")
    var acceptance = MQTTConnectAcceptance()
    acceptance.session = session
    scene.connectResponse = scene.accept(acceptance)
    return scene
  }

  /// The response to CONNECT in `connected`.
  private(set) var connectResponse = ChannelResponse.nothing

  var isPaused: Bool { channel.isPaused }
  var isClosed: Bool { channel.isClosed }
  var window: Int { channel.window }
  var deadline: RunningInstant? { channel.deadline }
  /// The state with which another connection would resume the session.
  var session: MQTTSessionState {
    var state = MQTTSessionState()
    state.unreleased = channel.unreleasedIdentifiers
    state.inFlight = channel.messagesInFlight
    state.nextPacketIdentifier = channel.nextPacketIdentifier
    return state
  }
  var sessionExpiry: UInt32 { channel.sessionExpiry }
  var counters: MQTTChannelCounters { output.counters }

  /// Passes the remaining bytes, followed by `bytes`.
  func receive(_ bytes: [UInt8]) -> ChannelResponse {
    let input = rest + bytes
    let consumed = channel.receive(input.span.bytes, at: now, into: &output)
    precondition(consumed >= 0 && consumed <= input.count, "the channel consumed more bytes than it was given")
    rest = Array(input[consumed...])
    return collectResponse()
  }

  func accept(_ acceptance: MQTTConnectAcceptance = MQTTConnectAcceptance()) -> ChannelResponse {
    channel.accept(acceptance, at: now, into: &output)
    return collectResponse()
  }

  func refuse(_ reason: MQTTReasonCode, _ text: String? = nil, serverReference: String? = nil) -> ChannelResponse {
    channel.refuse(reason, text, serverReference: serverReference, at: now, into: &output)
    return collectResponse()
  }

  /// Answers the oldest message without a result, or the one after `others` messages.
  func published(_ outcome: MQTTPublishOutcome = .accepted, after others: Int = 0) -> ChannelResponse {
    channel.published(publishes.remove(at: others).ticket, outcome, at: now, into: &output)
    return collectResponse()
  }

  func subscribed(_ codes: MQTTReasonCode..., after others: Int = 0, text: String? = nil) -> ChannelResponse {
    channel.subscribed(subscribes.remove(at: others).ticket, codes, text, at: now, into: &output)
    return collectResponse()
  }

  func unsubscribed(_ codes: MQTTReasonCode..., after others: Int = 0) -> ChannelResponse {
    channel.unsubscribed(unsubscribes.remove(at: others).ticket, codes, at: now, into: &output)
    return collectResponse()
  }

  private func render(_ topic: String, _ payload: String, _ properties: MQTTProperties) -> (
    MQTTPublishRendering, [UInt8]
  ) {
    var encoded = ByteBuffer()
    properties.append(into: &encoded)
    var buffer = ByteBuffer()
    let rendering = MQTTPublishRendering.append(
      version, topic: Bytes(topic).bytes, properties: encoded.bytes, payload: Bytes(payload).bytes, into: &buffer)
    return (rendering, buffer.freeze().array)
  }

  @discardableResult func deliver(
    _ topic: String, _ payload: String = "m", qos: MQTTQoS = .atMostOnce, token: UInt64 = 0,
    properties: MQTTProperties = MQTTProperties(), expecting outcome: MQTTDeliveryOutcome = .sent,
    _ change: (inout MQTTDelivery) -> Void = { _ in }
  ) -> ChannelResponse {
    let (rendering, bytes) = render(topic, payload, properties)
    var delivery = MQTTDelivery(qos, token: token)
    change(&delivery)
    let got = channel.deliver(delivery, rendering, of: bytes.span.bytes, into: &output)
    precondition(got == outcome, "delivered: \(got)")
    return collectResponse()
  }

  func redeliver(
    _ topic: String, _ payload: String = "m", token: UInt64, expecting outcome: MQTTDeliveryOutcome = .sent
  ) -> ChannelResponse {
    let (rendering, bytes) = render(topic, payload, MQTTProperties())
    let got = channel.redeliver(
      MQTTDelivery(.atLeastOnce, token: token), rendering, of: bytes.span.bytes, into: &output)
    precondition(got == outcome, "delivered again: \(got)")
    return collectResponse()
  }

  func abandon(_ token: UInt64) -> ChannelResponse {
    channel.abandon(token, into: &output)
    return collectResponse()
  }

  /// Advances the time and calls `tick`.
  func wait(milliseconds: Int) -> ChannelResponse {
    now = now + .milliseconds(milliseconds)
    channel.tick(at: now, into: &output)
    return collectResponse()
  }

  func end(_ reason: MQTTReasonCode, _ text: String? = nil, serverReference: String? = nil) -> ChannelResponse {
    channel.end(reason, text, serverReference: serverReference, at: now, into: &output)
    return collectResponse()
  }

  func loseConnection() -> ChannelResponse {
    channel.connectionLost(at: now, into: &output)
    return collectResponse()
  }

  private func collectResponse() -> ChannelResponse {
    var said = ChannelResponse(output.bytes.withUnsafeBytes { [UInt8]($0) })
    said.actions = output.actions.compactMap(describe)
    output.removeAll()
    // This must never change what the channel does next.
    channel.releaseIdleMemory()
    return said
  }

  private func describe(_ action: MQTTAction) -> String? {
    switch action {
    // It only tells administrators what the bytes tell the client. See `RefusalTests` of the edge.
    case .refused: return nil
    case .connect(let connect): return "connect \(connect.clientIdentifier.text)"
    case .publish(let request):
      publishes.append(request)
      let flags = (request.isDuplicate ? " dup" : "") + (request.isRetained ? " retain" : "")
      let identifier = request.packetIdentifier == 0 ? "" : " id \(request.packetIdentifier)"
      return "publish \(request.topic.text) \(request.payload.text) qos \(request.qos.rawValue)\(identifier)\(flags)"
    case .release(let identifier): return "release \(identifier)"
    case .subscribe(let request):
      subscribes.append(request)
      let list = request.subscriptions.map { "\($0.filter.text) \($0.qos.rawValue)" }
      return "subscribe " + list.joined(separator: ", ") + (request.identifier.map { " as \($0)" } ?? "")
    case .unsubscribe(let request):
      unsubscribes.append(request)
      return "unsubscribe " + request.filters.map(\.text).joined(separator: ", ")
    case .acknowledged(let token): return "acknowledged \(token)"
    case .received(let token): return "received \(token)"
    case .resend(let token, let identifier, let qos): return "resend \(token) qos \(qos.rawValue) id \(identifier)"
    case .dropped(let reason, let text): return "dropped \(reason.rawValue) \(text?.text ?? "")"
    case .reauthenticate(let token): return "reauthenticate \(token.text)"
    case .refusedConnect(let client, let reason, _): return "refused \(client.text) \(reason.rawValue)"
    case .will(let will, let delay):
      wills.append(will)
      return "will \(will.topic.text) in \(delay)"
    case .close: return "close"
    }
  }
}

/// A PUBLISH packet from a client.
func publish(
  _ version: MQTTVersion, _ topic: String, _ payload: String = "m", qos: MQTTQoS = .atMostOnce, id: UInt16 = 0,
  dup: Bool = false, retain: Bool = false, alias: UInt16 = 0, _ properties: MQTTProperties = MQTTProperties()
) -> [UInt8] {
  var properties = properties
  if alias != 0 { properties.topicAlias = alias }
  return written(
    MQTTPublishHead(qos: qos, isDuplicate: dup, isRetained: retain, packetIdentifier: id), version, topic, payload,
    properties)
}

/// PUBACK, PUBREC, PUBREL or PUBCOMP, with four bytes, or with five if there is a reason code.
func ack(_ step: MQTTDeliveryAck.Step, _ id: UInt16, _ code: UInt8? = nil) -> [UInt8] {
  let first: UInt8 =
    switch step {
    case .acknowledged: 0x40
    case .received: 0x50
    case .release: 0x62
    case .complete: 0x70
    }
  return [first, code == nil ? 2 : 3, UInt8(id >> 8), UInt8(id & 0xff)] + (code.map { [$0] } ?? [])
}

func subscribe(_ version: MQTTVersion, _ id: UInt16, _ filters: (String, UInt8)..., identifier: UInt8? = nil) -> [UInt8]
{
  var body = [UInt8(id >> 8), UInt8(id & 0xff)]
  if version == .v5 { body += identifier.map { [2, 0x0b, $0] } ?? [0] }
  for (filter, options) in filters { body += field(Array(filter.utf8)) + [options] }
  return packet(0x82, body)
}

func unsubscribe(_ version: MQTTVersion, _ id: UInt16, _ filters: String...) -> [UInt8] {
  packet(
    0xa2, [UInt8(id >> 8), UInt8(id & 0xff)] + (version == .v5 ? [0] : []) + filters.flatMap { field(Array($0.utf8)) })
}

/// The response to a protocol violation. In 5.0 it contains the reason; in earlier versions, the connection is only
/// closed.
func violationResponse(_ version: MQTTVersion, _ code: UInt8, then actions: String...) -> ChannelResponse {
  var said = ChannelResponse(version == .v5 ? [0xe0, 1, code] : [])
  said.actions = actions + ["close"]
  return said
}
