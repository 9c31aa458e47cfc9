internal import API
package import Access
internal import Admin
internal import Consumers
internal import DurableStreams
public import EdgeKit
internal import Failures
public import FeatureKit
internal import HTTPServer
internal import Inspection
internal import MQTTServer
internal import MQTTSessions
internal import ManagedAccess
internal import Mercure
internal import Postgres
internal import Presence
internal import Pusher
internal import Redis
internal import ConsumerGroups
internal import Streams
internal import WebSocketAPI
internal import Webhooks

/// The features of every shard. Brokers, routers and links know them only by this list.
public let shardFeatures: [any ShardFeature.Type] =
  [
    ConsumerFeature.self, SessionFeature.self, GroupFeature.self,
    StreamFeature.self, ListFeature<StoredRevocation>.self, ListFeature<Device>.self, ListFeature<Sighting>.self,
    inspectionFeature,
    WebhookFeature.self,
    presenceFeature,
  ]

extension NodeConfiguration {
  /// The protocols and features of every edge, each after those that it uses. Options, addresses and the edge know them
  /// only by this list.
  private func makePlugins(_ pluginValues: OptionValues) -> [any Plugin] {
    var httpSettings = HTTPSettings()
    httpSettings.origins = origins
    httpSettings.applicationCookie = access.cookie
    httpSettings.hosts = hostPolicy
    httpSettings.idleTimeout = httpIdleTimeout
    httpSettings.forwardedHeader = forwardedHeader
    let clientAdmin = ClientAdminPlugin(pluginValues)
    return [
      ConsumerPlugin(),
      FailurePlugin(),
      GroupPlugin(),
      InspectionPlugin(),
      PresencePlugin(),
      ManagedAccessPlugin(),
      HTTPPlugin(httpSettings),
      APIPlugin(),
      WebSocketPlugin(hasEcho: diagnostics),
      DurableStreamsPlugin(),
      MercurePlugin(),
      MQTTPlugin(pluginValues),
      RedisPlugin(pluginValues),
      clientAdmin,
      WebhookPlugin(),
      PusherPlugin(),
      WebhookAPIPlugin(storesClientEvents: clientAdmin.storesEvents),
      DeadLetterAPIPlugin(),
      PostgresPlugin(pluginValues),
      AdminPlugin(),
    ]
  }

  package func makePlugins() -> [any Plugin] {
    var values = OptionValues()
    values.values = pluginOptions
    values.openListeners = clientAddresses.map(\.speaks)
    return makePlugins(values).map(adjustPlugin) + extraPlugins
  }

  fileprivate static var defaultPlugins: [any Plugin] {
    NodeConfiguration(name: "", loopCount: 1).makePlugins(OptionValues())
  }
}

let pluginTypes: [any Plugin.Type] = NodeConfiguration.defaultPlugins.map { type(of: $0) }

package let applicationProtocols = pluginTypes.compactMap { $0.applicationSettings }

/// The protocols that have addresses of their own. Those of HTTP are options of the node itself.
public let listenerProtocols: [ListenerProtocol] = [.http] + pluginTypes.flatMap { $0.listeners }
