internal import Consumers
public import FeatureKit
internal import Presence
internal import Sessions
internal import SharedSubscriptions

/// The features of every shard. Brokers, routers and links know them only by this list.
public let shardFeatures: [any ShardFeature.Type] = [ConsumerFeature.self, SessionFeature.self, GroupFeature.self, PresenceFeature.self]
