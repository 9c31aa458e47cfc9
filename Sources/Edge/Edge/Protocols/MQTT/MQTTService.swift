internal import Clocks
internal import Core
internal import MQTT
internal import Sessions

/// What the MQTT clients of an event loop share.
final class MQTTService: EdgeService {
  unowned(unsafe) let edge: EdgeReactor
  let channelSettings: MQTTSharedSettings
  let sessions: MQTTSessionService
  let groups: SharedSubscriptionService
  let systemTopics: SystemTopicService
  /// The output of the channels. It is empty between two calls.
  var output = MQTTChannelOutput()
  /// The last message that was rendered for individual clients: as 3.1.1, as 5.0, and as 5.0 with its position.
  var rendered = [MQTTRenderedMessage(.v311), MQTTRenderedMessage(.v5), MQTTRenderedMessage(.v5)]
  /// The traffic of this reactor's clients. `totals` adds what is counted elsewhere.
  var traffic = MQTTTraffic()
  var lastToken: UInt64 = 0

  init(_ edge: EdgeReactor) {
    self.edge = edge
    channelSettings = MQTTSharedSettings(edge.settings.mqtt)
    sessions = MQTTSessionService(edge)
    groups = SharedSubscriptionService(edge)
    systemTopics = SystemTopicService(edge)
  }

  func install(in registry: inout ProtocolRegistry) {
    sessions.timer = registry.addTimer(sessions.timerFired)
    registry.requests.append(
      ProtocolRegistry.Batch { [self] in
        groups.registry.hasScheduled || !sessions.registry.urgentSaves.isEmpty
      } flush: { [self] in
        groups.flush()
        sessions.saveUrgent()
      })
    registry.everySecond += [systemTopics.refresh, groups.runMaintenance]
    registry.gauges.append { connection, gauges in gauges.mqttSubscriptions += connection.mqttSession?.subscriptions.totals.count ?? 0 }
    registry.reports.append { [self] report in
      report.counters.protocolErrors += output.counters.violations
      (report.mqtt, report.mqttProtocol, report.mqttLoad) = (totals, output.counters, systemTopics.publisher.load)
    }
  }

  /// Adds up counters that are kept in several places.
  var totals: MQTTTraffic {
    var total = traffic
    total.packetsReceived = output.counters.packetsReceived
    total.publishesSent += counters.catchUpEvents[Transport.mqtt.rawValue]
    total.publishesSent += fanout.counters.deliveries[Transport.mqtt.rawValue]
    total.publishesDropped = output.counters.deliveriesTooLarge
    total.payloadBytesSent += fanout.counters.payloadBytes[Transport.mqtt.rawValue]
    total.packetsSent = output.counters.responsesSent + total.publishesSent
    total.bytesSent += fanout.counters.sharedBytes[Transport.mqtt.rawValue]
    return total
  }
}
