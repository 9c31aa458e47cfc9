public import Core

/// The counters of one run, or the sum of several.
public struct SimulationReport: Sendable {
  /// The number of injected faults of each `FaultKind`.
  public var faults = [Int](repeating: 0, count: FaultKind.allCases.count)
  public var simulatedTime = TimeSpan.zero
  public var events = 0
  public var committed = 0
  public var acknowledged = 0
  /// Messages that subscribers received. Each one was checked.
  public var deliveries = 0
  public var gaps = 0
  /// Messages of MQTT clients that were acknowledged, messages delivered to them, and published wills.
  public var mqttAcknowledged = 0
  public var mqttDeliveries = 0
  public var wills = 0
  /// Durable streams: how many were created, closed, deleted and had expired, and how many responses to readers were checked.
  public var streamsCreated = 0
  public var streamsClosed = 0
  public var streamsDeleted = 0
  public var streamsExpired = 0
  public var streamReads = 0
  /// The size of the deleted messages that were removed from the disks.
  public var erasedBytes = 0
  public var damageFound = 0
  public var repaired = 0
  /// What the operator did: restarted brokers, replaced their disks, removed and added brokers, and restored backups of the cluster.
  public var restarts = 0
  public var replacements = 0
  public var removals = 0
  public var restores = 0
  /// Rounds that were replayed from group logs, and shards that were in doubt because a group log was damaged.
  public var replayedRounds = 0
  public var shardsInDoubt = 0
  /// Shards that stopped because a majority of their replicas was damaged.
  public var stoppedShards = 0
  public var lostMessages = 0
  public var duplicatedMessages = 0
  /// The longest time from the last fault until the cluster had recovered.
  public var recoveryTime = TimeSpan.zero

  public init() {}

  public var faultCount: Int { faults.reduce(0, +) }

  public mutating func add(_ other: SimulationReport) {
    for index in faults.indices { faults[index] += other.faults[index] }
    simulatedTime = TimeSpan(nanoseconds: simulatedTime.nanoseconds + other.simulatedTime.nanoseconds)
    events += other.events
    committed += other.committed
    acknowledged += other.acknowledged
    deliveries += other.deliveries
    gaps += other.gaps
    mqttAcknowledged += other.mqttAcknowledged
    mqttDeliveries += other.mqttDeliveries
    wills += other.wills
    streamsCreated += other.streamsCreated
    streamsClosed += other.streamsClosed
    streamsDeleted += other.streamsDeleted
    streamsExpired += other.streamsExpired
    streamReads += other.streamReads
    erasedBytes += other.erasedBytes
    damageFound += other.damageFound
    repaired += other.repaired
    restarts += other.restarts
    replacements += other.replacements
    removals += other.removals
    restores += other.restores
    replayedRounds += other.replayedRounds
    shardsInDoubt += other.shardsInDoubt
    stoppedShards += other.stoppedShards
    lostMessages += other.lostMessages
    duplicatedMessages += other.duplicatedMessages
    recoveryTime = max(recoveryTime, other.recoveryTime)
  }
}
