public import Core

/// The counters of one run, or the sum of several.
public struct SimulationReport: Sendable {
  public var faults: [FaultKind: Int] = [:]
  /// For each kind of fault that stayed: how often, and the longest time until clients were served again on disks of
  /// normal speed.
  public var lastingFaults: [LastingFault: (count: Int, longestPause: TimeSpan)] = [:]
  /// Starts and splits during which the process or the power stopped at an operation of the disk.
  public var interruptedStarts = 0
  public var simulatedTime = TimeSpan.zero
  public var acknowledged = 0
  /// Messages that subscribers received. Each one was checked.
  public var deliveries = 0
  public var gaps = 0
  /// Messages of MQTT clients that were acknowledged, messages delivered to them, and published wills.
  public var mqttAcknowledged = 0
  public var mqttDeliveries = 0
  public var wills = 0
  public var redisAcknowledged = 0
  public var redisDeliveries = 0
  /// Durable streams: how many were created, closed, deleted and had expired, and how many responses to readers were
  /// checked.
  public var streamsCreated = 0
  public var streamsClosed = 0
  public var streamsDeleted = 0
  public var streamsExpired = 0
  public var streamReads = 0
  /// The size of the deleted messages that were removed from the disks.
  public var erasedBytes = 0
  public var damageFound = 0
  public var repaired = 0
  /// What the operator did: restarted brokers, replaced their disks, removed and added brokers, and restored backups of
  /// the cluster.
  public var restarts = 0
  public var replacements = 0
  public var removals = 0
  public var restores = 0
  /// Committed splits, and changes of the retention rules.
  public var splits = 0
  public var ruleChanges = 0
  /// How often a replica got the state of its leader.
  public var statesTaken = 0
  public var faultsInSplits = 0
  public var forks = 0
  /// How often the guest lost its permission, and the messages that it received.
  public var revocations = 0
  public var guestDeliveries = 0
  /// Users, tokens and devices that an administrator has revoked by a request.
  public var outcasts = 0
  /// How often a connection was told that it has lost a room.
  public var roomsLost = 0
  public var removedMessages = 0
  public var workerDeliveries = 0
  /// Deliveries to a worker with an attempt above 1, and those for which the check has allowed no other attempt.
  public var laterAttempts = 0
  public var exactLaterAttempts = 0
  public var webhookDeliveries = 0
  /// Those that arrived before an earlier message of another topic in their shard.
  public var webhookOvertakings = 0
  public var webhookFailures = 0
  /// Messages that the group of workers has given up, and got again.
  public var resentFailures = 0
  public var unstoredDeliveries = 0
  public var hostileRequests = 0
  public var http2Connections = 0
  /// Shards that stopped because a majority of their replicas was damaged.
  public var stoppedShards = 0
  /// The longest time from the last fault until the cluster had recovered.
  public var recoveryTime = TimeSpan.zero

  public init() {}

  public var faultCount: Int { faults.values.reduce(0, +) }

  public mutating func add(_ other: SimulationReport) {
    faults.merge(other.faults, uniquingKeysWith: +)
    lastingFaults.merge(other.lastingFaults) { ($0.count + $1.count, max($0.longestPause, $1.longestPause)) }
    simulatedTime = simulatedTime + other.simulatedTime
    recoveryTime = max(recoveryTime, other.recoveryTime)
    let counters: [WritableKeyPath<SimulationReport, Int>] = [
      \.interruptedStarts, \.acknowledged, \.deliveries, \.gaps, \.mqttAcknowledged, \.mqttDeliveries, \.wills,
      \.streamsCreated, \.streamsClosed, \.streamsDeleted, \.streamsExpired, \.streamReads, \.erasedBytes,
      \.damageFound, \.repaired, \.restarts, \.replacements, \.removals, \.restores, \.stoppedShards, \.forks,
      \.revocations, \.outcasts, \.guestDeliveries, \.hostileRequests, \.http2Connections, \.redisAcknowledged,
      \.redisDeliveries, \.workerDeliveries, \.webhookDeliveries, \.webhookOvertakings, \.webhookFailures,
      \.resentFailures, \.unstoredDeliveries, \.laterAttempts, \.exactLaterAttempts,
      \.roomsLost, \.removedMessages, \.splits, \.ruleChanges, \.statesTaken, \.faultsInSplits,
    ]
    for counter in counters { self[keyPath: counter] += other[keyPath: counter] }
  }
}
