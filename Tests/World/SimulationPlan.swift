public import Core
internal import Journal

/// Everything that a seed determines: the size of the cluster, its load and its faults. Each seed has its own mix of faults, so that
/// rare combinations of a few faults also occur without others.
public struct SimulationPlan: Sendable {
  public var seed: UInt64
  public var brokers = 3
  public var replicas = 3
  public var edges = 2
  var shards = 2
  var topics = 6
  var publishers = 4
  var subscribers = 5
  var consumers = 1
  /// Clients that enter a topic and watch who is present there.
  var members = 0
  /// MQTT clients with subscriptions of their own.
  var clients = 0
  /// More MQTT clients, which share one subscription to all topics.
  var workers = 0
  /// Clients that write durable streams. Each has a reader.
  var streamWriters = 0
  /// The mean time between two actions of an MQTT client.
  var clientMilliseconds = 100
  /// How many of 1,000 actions of an MQTT client are disconnects.
  var clientDisconnectsPerThousand = 20
  /// The mean time between two actions of a publisher.
  var thinkMilliseconds = 100
  var payloadBytes = 40
  /// How often a subscriber disconnects, and how often it stalls, in percent of its actions.
  var disconnectPercent = 10
  /// The time between two ticks of a broker or an edge.
  var tickMilliseconds = 50
  /// While there are faults, a publisher does not repeat a message after this time, because the shard may have removed its idempotency
  /// key.
  var retrySeconds = 120
  var pageBytes = 8 << 10
  var cacheBytes = 8 << 10
  /// The largest `limit` that a polling client asks for.
  let eventsPerPoll = 40
  /// Bytes that may wait for one subscriber of a live stream, and for one that catches up.
  var readerBuffer = 8 << 10
  var windowBytes = 8 << 10
  var tailBytes = 16 << 10
  var appendBytes = 8 << 10
  var chunkBytes = 2 << 10
  var snapshotEveryEntries = 400
  /// The size of a group log. The smallest ones are full every few seconds.
  var groupLogBytes = 24 << 10
  /// How long a group log may contain writes that are not synced in their own files.
  var checkpointAfter = TimeSpan.seconds(1)
  /// Whether retention deletes messages that subscribers have not read yet.
  var hasShortRetention = false
  var retention = SimulationPlan.endlessRetention
  private static let endlessRetention = Retention(ageMilliseconds: 365 * 24 * 3600 * 1000, bytes: 1 << 30)
  var network = NetworkConditions()
  /// The mean time between two faults.
  var meanFaultMilliseconds = 5000
  /// How often a new leader is stopped before it serves. The probability at each tick is a third of this percentage.
  var newLeaderFaultPercent = 0
  /// How long faults last, in percent of the usual time.
  var faultDurationPercent = 100
  /// The relative frequency of each `FaultKind`. 0 means that it does not occur.
  var faultWeights = [Int](repeating: 0, count: FaultKind.allCases.count)
  /// Brokers whose disks may be damaged: a minority, unless `damagesMajority`.
  var damageableBrokers: [Int] = []
  /// The disks of all brokers may be damaged, each once. Shards may then stop, but must not lose or change anything silently.
  public var damagesMajority = false
  /// Whether an operator restarts and replaces brokers, as the documentation describes.
  var hasOperator = false
  /// Whether messages between nodes are encoded and decoded, as on real links.
  var encodesMessages = false
  /// The simulated time until all faults end.
  public var duration = TimeSpan.seconds(300)

  /// How far the system clocks of all brokers are ahead at the start, in milliseconds. They are corrected after 20 s. Stored messages then
  /// have times in the future.
  var clocksStartAhead: Int64 = 0

  /// Only the newest writes in group logs are damaged, and only when another broker lacks them and the power fails.
  var damagesLastRounds = false

  public init(seed: UInt64, duration: TimeSpan = .seconds(300)) {
    self.seed = seed
    self.duration = duration
    var random = SeededGenerator(seed: seed ^ 0x7469_6469_6e67_7321)
    brokers = [3, 3, 3, 4, 5, 5, 7][random.below(7)]
    replicas = brokers >= 5 && random.below(2) == 0 ? 5 : 3
    edges = 2 + random.below(4)
    shards = 1 + random.below(3)
    publishers = 2 + random.below(5)
    subscribers = 3 + random.below(6)
    consumers = random.below(3)
    thinkMilliseconds = [50, 200, 500, 1500][random.below(4)]
    payloadBytes = [8, 40, 300][random.below(3)]
    disconnectPercent = [2, 10, 30][random.below(3)]
    appendBytes = [400, 2 << 10, 16 << 10][random.below(3)]
    tailBytes = [1 << 10, 8 << 10, 64 << 10][random.below(3)]
    cacheBytes = [1 << 10, 8 << 10, 64 << 10][random.below(3)]
    pageBytes = [500, 4 << 10, 32 << 10][random.below(3)]
    snapshotEveryEntries = [50, 300, 2000][random.below(3)]
    if random.below(4) == 0 {
      hasShortRetention = true
      retention.bytes = [64 << 10, 256 << 10][random.below(2)]
    }
    network.delayMicroseconds = [100, 500, 5000][random.below(3)]
    network.jitterMicroseconds = [100, 1000, 20_000][random.below(3)]
    network.loss = [0, 0, 10, 100, 1000][random.below(5)]
    network.duplication = [0, 0, 50, 500][random.below(4)]
    network.stragglers = [0, 0, 20, 200][random.below(4)]
    meanFaultMilliseconds = [1500, 4000, 10_000][random.below(3)]
    for index in faultWeights.indices { faultWeights[index] = random.below(2) * (1 + random.below(10)) }
    if faultWeights.allSatisfy({ $0 == 0 }) { faultWeights[0] = 1 }
    let limit = (min(replicas, brokers) - 1) / 2
    var chosen: [Int] = []
    for _ in 0..<random.below(limit + 1) {
      let candidate = random.below(brokers)
      if !chosen.contains(candidate) { chosen.append(candidate) }
    }
    damageableBrokers = chosen
    encodesMessages = random.below(3) == 0
    groupLogBytes = [16 << 10, 40 << 10, 128 << 10][random.below(3)]
    checkpointAfter = .seconds([1, 10, 60][random.below(3)])
    switch random.below(8) {
    case 0: makeLeadersUnstable(&random)
    case 1: damageFilesOften(&random)
    default: break
    }
    var edgeRandom = SeededGenerator(seed: seed ^ 0x6564_6765)
    readerBuffer = [500, 4 << 10, 64 << 10][edgeRandom.below(3)]
    windowBytes = [500, 4 << 10, 64 << 10][edgeRandom.below(3)]
    members = [0, 2, 4][edgeRandom.below(3)]
    drawClients()
    drawStreamWriters()
    drawOperator()
    drawMajorityDamage()
    var clockRandom = SeededGenerator(seed: seed ^ 0x7469_6d65)
    if clockRandom.below(8) == 0 { clocksStartAhead = [3_600_000, 86_400_000][clockRandom.below(2)] }
    if duration >= .seconds(600) {
      // Long runs are like real clusters: quiet most of the time.
      thinkMilliseconds *= 6
      clientMilliseconds *= 6
      meanFaultMilliseconds *= 6
      network.stragglers = min(network.stragglers, 20)
      tickMilliseconds = 100
      shards = min(shards, 2)
      subscribers = min(subscribers, 4)
    }
  }

  func shard(ofTopic topic: Int) -> Int { Bytes("t\(topic)").withUnsafeBytes { Topic.shard(of: $0, among: shards) }.index }

  /// Two of three clusters have MQTT clients, if they keep messages long enough for clients that reconnect.
  private mutating func drawClients() {
    var random = SeededGenerator(seed: seed ^ 0x6d71_7474_2121_2121)
    guard !hasShortRetention, random.below(3) > 0 else { return }
    clients = 1 + random.below(4)
    clientMilliseconds = [30, 100, 400][random.below(3)]
    clientDisconnectsPerThousand = [3, 15, 60][random.below(3)]
    var shares = SeededGenerator(seed: seed ^ 0x7368_6172_6564_2121)
    if shares.below(2) == 0 { workers = 2 + shares.below(3) }
  }

  /// Half of the clusters have durable streams, if they keep messages long enough.
  private mutating func drawStreamWriters() {
    var random = SeededGenerator(seed: seed ^ 0x7374_7265_616d_2121)
    if !hasShortRetention, random.below(2) == 0 { streamWriters = 1 + random.below(3) }
  }

  /// The filter for all numbered topics. The names of durable streams have several levels, so `+` does not select them.
  var wildcard: String { streamWriters > 0 ? "+" : "#" }

  /// A topic filter as it is written in an address.
  static func encode(_ filter: String) -> String { filter == "#" ? "%23" : filter == "+" ? "%2B" : filter }

  /// One of four clusters has an operator. A replaced disk is a lost disk, so no other disk is damaged there, and no fault changes the
  /// members.
  private mutating func drawOperator() {
    var random = SeededGenerator(seed: seed ^ 0x6f70_6572_6174_6f72)
    if random.below(4) == 0 { addOperator() }
  }

  mutating func addOperator() {
    hasOperator = true
    damageableBrokers = []
    for kind in [FaultKind.changeMembers, .failedSync, .fullDisk] { faultWeights[kind.rawValue] = 0 }
    if faultWeights.allSatisfy({ $0 == 0 }) { faultWeights[FaultKind.kill.rawValue] = 1 }
  }

  /// In one of sixteen clusters, the disks of a majority are damaged.
  private mutating func drawMajorityDamage() {
    var random = SeededGenerator(seed: seed ^ 0x6d61_6a6f_7269_7479)
    if random.below(16) == 0 { damageMajority(&random) }
  }

  /// Damages the disks of all brokers, one after another, between power cuts.
  mutating func damageMajority(_ random: inout SeededGenerator) {
    damagesMajority = true
    hasOperator = false
    damageableBrokers = Array(0..<brokers)
    (clients, workers, consumers, streamWriters) = (0, 0, 0, 0)
    keepMessages()
    meanFaultMilliseconds = [500, 2000][random.below(2)]
    faultDurationPercent = [20, 50][random.below(2)]
    setWeights([
      .kill: 2, .allPowerCut: 3, .powerCut: 2, .isolation: 3, .shortFile: 1, .missingFile: 1, .bitRot: 2, .lostVote: 1, .damagedSnapshot: 1,
      .damagedGroupLog: 3,
    ])
  }

  mutating func keepMessages() {
    hasShortRetention = false
    retention = SimulationPlan.endlessRetention
  }

  /// Lets MQTT clients act and reconnect often, while edges are killed and links break.
  mutating func makeClientsBusy() {
    keepMessages()
    clients = 4
    clientMilliseconds = 20
    clientDisconnectsPerThousand = 40
    setWeights([.edgeKill: 6, .linkCut: 4, .isolation: 2, .kill: 2, .stalledDisk: 2, .transferLeadership: 2])
    meanFaultMilliseconds = min(meanFaultMilliseconds, 1000)
    faultDurationPercent = 30
  }

  /// Lets the clocks of brokers jump, and restarts brokers while their clocks are wrong.
  mutating func makeClocksJump() {
    clocksStartAhead = 0
    shards = max(shards, 2)
    setWeights([.clockJump: 10, .kill: 3])
    meanFaultMilliseconds = min(meanFaultMilliseconds, 4000)
  }

  /// Allows only faults that do not stop leaders.
  mutating func allowOnlyEdgeFaults() {
    setWeights([.linkCut: 1, .edgeKill: 1])
    newLeaderFaultPercent = 0
  }

  /// Lets leaders change in quick succession. This finds bugs that need several elections in a row.
  private mutating func makeLeadersUnstable(_ random: inout SeededGenerator) {
    meanFaultMilliseconds = [200, 400, 800][random.below(3)]
    faultDurationPercent = [10, 20, 40][random.below(3)]
    network.delayMicroseconds = [500, 5000, 20_000][random.below(3)]
    network.jitterMicroseconds = [1000, 30_000][random.below(2)]
    newLeaderFaultPercent = [0, 30, 60][random.below(3)]
    setWeights([.kill: 4, .powerCut: 4, .pause: 2, .isolation: 4, .oneWayPartition: 3, .partition: 2, .stalledDisk: 3, .transferLeadership: 2])
    if random.below(2) == 0 { setWeights([.changeMembers: 12]) }
  }

  /// Keeps the newest writes of brokers in their group logs only, and damages one of these while others lag behind or lose power.
  mutating func stressGroupLogs() {
    (brokers, replicas, shards) = (3, 3, 3)
    damageableBrokers = [Int(seed % 3)]
    groupLogBytes = 128 << 10
    checkpointAfter = .seconds(60)
    injectOften([.allPowerCut: 3, .powerCut: 4, .kill: 2, .isolation: 4, .damagedGroupLog: 6])
  }

  /// Kills brokers whose newest writes are not on the disk yet, and soon afterwards cuts the power.
  mutating func restartBrokersOften() {
    damageableBrokers = []
    injectOften([.kill: 6, .allPowerCut: 4, .powerCut: 4, .stalledDisk: 6])
  }

  /// Injects these faults twice a second, while clients publish often.
  private mutating func injectOften(_ faults: KeyValuePairs<FaultKind, Int>) {
    // An operator could replace the disk of another broker meanwhile. Then two disks would be lost.
    hasOperator = false
    keepMessages()
    thinkMilliseconds = 50
    meanFaultMilliseconds = 500
    faultDurationPercent = 20
    setWeights(faults)
  }

  /// Damages only the newest writes in group logs, one fault at a time, so that brokers acknowledge messages between two faults.
  mutating func damageLastRounds() {
    damagesLastRounds = true
    meanFaultMilliseconds = 8000
    setWeights([.damagedGroupLog: 1])
  }

  /// Damages files and group logs often, between power cuts.
  private mutating func damageFilesOften(_ random: inout SeededGenerator) {
    if damageableBrokers.isEmpty { damageableBrokers = [random.below(replicas)] }
    meanFaultMilliseconds = [500, 1500][random.below(2)]
    faultDurationPercent = [20, 50][random.below(2)]
    setWeights([.kill: 2, .allPowerCut: 4, .powerCut: 2, .isolation: 3, .shortFile: 4, .bitRot: 4, .damagedGroupLog: 4, .stalledDisk: 1])
  }

  private mutating func setWeights(_ chosen: KeyValuePairs<FaultKind, Int>) {
    if !chosen.contains(where: { $0.key == .changeMembers }) { faultWeights = [Int](repeating: 0, count: faultWeights.count) }
    for (kind, weight) in chosen { faultWeights[kind.rawValue] = weight }
  }
}

/// The kinds of faults that the simulation injects.
public enum FaultKind: Int, CaseIterable, Sendable {
  case kill, powerCut, allPowerCut, pause, partition, oneWayPartition, isolation, edgeKill, linkCut
  case clockJump, clockDrift, slowDisk, stalledDisk, fullDisk, failedSync
  case bitRot, missingFile, shortFile, damagedSnapshot, lostVote
  case changeMembers, transferLeadership
  case damagedGroupLog
  case edgePause, edgeDrain

  public var name: String {
    switch self {
    case .kill: "process killed"
    case .powerCut: "power cut"
    case .allPowerCut: "power cut of all brokers"
    case .pause: "process paused"
    case .partition: "partition"
    case .oneWayPartition: "one-way partition"
    case .isolation: "node isolated"
    case .edgeKill: "edge killed"
    case .linkCut: "link broken"
    case .clockJump: "clock jump"
    case .clockDrift: "clock drift"
    case .slowDisk: "slow disk"
    case .stalledDisk: "stalled disk"
    case .fullDisk: "full disk"
    case .failedSync: "failed sync"
    case .bitRot: "flipped bit"
    case .missingFile: "missing file"
    case .shortFile: "truncated file"
    case .damagedSnapshot: "damaged snapshot"
    case .lostVote: "lost vote"
    case .changeMembers: "members changed"
    case .transferLeadership: "leadership transferred"
    case .damagedGroupLog: "damaged group log"
    case .edgePause: "edge paused"
    case .edgeDrain: "edge drained"
    }
  }
}
