internal import API
internal import Admin
internal import Consumers
internal import DurableStreams
public import EdgeKit
public import FeatureKit
internal import HTTPServer
internal import MQTT
internal import MQTTServer
internal import Presence
internal import Sessions
internal import SharedSubscriptions
internal import WebSocketAPI

/// The features of every shard. Brokers, routers and links know them only by this list.
public let shardFeatures: [any ShardFeature.Type] = [ConsumerFeature.self, SessionFeature.self, GroupFeature.self, PresenceFeature.self]

/// The protocols that have addresses of their own.
public let listenerProtocols: [ListenerProtocol] = [.http, .mqtt]

extension NodeConfiguration {
  /// The protocols and features of every edge, each after those that it uses. The edge knows them only by this list.
  func makePlugins() -> [any Plugin] {
    var httpSettings = HTTPSettings()
    (httpSettings.origins, httpSettings.hosts) = (origins, hostPolicy)
    var mqttSettings = mqttSettings
    mqttSettings.isOn = mqtt != nil || mqtts != nil
    mqttSettings.channel.maximumPacketSize = mqttMaximumPacketBytes ?? maximumMessageBytes + NodeConfiguration.mqttPacketOverhead
    return [
      ConsumerPlugin(), PresencePlugin(), HTTPPlugin(httpSettings), APIPlugin(), WebSocketPlugin(hasEcho: diagnostics), DurableStreamsPlugin(),
      MQTTPlugin(mqttSettings), AdminPlugin(),
    ]
  }
}
