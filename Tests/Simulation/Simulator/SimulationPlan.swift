internal import Broker
public import Core
internal import EdgeKit
internal import WAL
internal import Hosting
internal import Journal
internal import MQTT
internal import Raft
internal import Reading
internal import Replica

/// Everything that a seed determines: the size of the cluster, its load and its faults. Each seed has its own mix of
/// faults, so that rare combinations of a few faults also occur without others.
public struct SimulationPlan: Sendable {
  public let seed: UInt64
  /// The simulated time until all faults end.
  public var duration: TimeSpan
  public var brokers = 3
  public var replicas = 3
  public var edges = 2
  /// Otherwise there is one standalone node.
  var isClustered = true
  var brokersServeClients = false
  /// For `--shards`. Splits add more.
  var shards = 2
  /// The retention rules from the start.
  private(set) var rules: [Filter] = []
  /// Whether shards are split at random.
  public var splits = false
  var keepsFirstLevelTogether = false
  /// After this time, the others copy the shards of a broker that is down.
  var replaceAfterSeconds = 600
  var diskBytes = SimulationPlan.ampleDiskBytes
  static let ampleDiskBytes = 1 << 30
  var hasSmallDisks: Bool { diskBytes < Self.ampleDiskBytes }
  /// Further options of the brokers, for a scenario.
  var brokerOptions = ""

  let topics = 6
  var publishers = 4
  var subscribers = 5
  var consumers = 1
  /// Clients that enter a topic and watch who is present there.
  var members = 0
  /// MQTT clients with subscriptions of their own.
  var clients = 0
  /// More MQTT clients, which share one subscription to all topics.
  var workers = 0
  /// Whether a worker that polls belongs to their group.
  var hasHTTPWorker = false
  var pollsAsWorker: Bool { workers > 0 && hasHTTPWorker }
  var redisClients = 0
  /// For the ticker. The other Redis clients share their topics with all protocols, so they need none.
  var hasRedisPrefix = false
  var redisPrefix: String { hasRedisPrefix ? "@redis/" : "" }
  /// Clients that write durable streams. Each has a reader.
  var streamWriters = 0
  var hasAccessRules = false
  var hasHostileClient = false
  var hasPoller = false
  /// An operator lists, traces and disconnects clients, and the nodes store the events of clients.
  var managesClients = false
  /// Whether a client reads these events.
  var hasAuditor = false
  var hasWebhook = false
  var hasDatabase = false
  var hasPipeliningProducer = false
  /// See `SimulatedBurstPublisher`.
  var hasBursts = false
  /// Unstored messages, and subscribers that want only the newest ones.
  var hasTicker = false
  var wantsMercure = false
  /// How many of the connections for plain HTTP use HTTP/2.
  var http2Percent = 0
  /// The mean time between two actions of an MQTT client.
  var clientMilliseconds = 100
  /// How many of 1,000 actions of an MQTT client are disconnects.
  var clientDisconnectsPerThousand = 20
  /// The mean time between two actions of a publisher.
  var thinkMilliseconds = 100
  var payloadBytes = 40
  /// How often a subscriber disconnects, and how often it stalls, in percent of its actions.
  var disconnectPercent = 10
  /// While there are faults, a publisher does not repeat a message after this time, because the shard may have removed
  /// its idempotency key.
  let retrySeconds = 120
  /// The largest `limit` that a polling client asks for.
  let eventsPerPoll = 40

  var sizes = NodeSizes()
  var retentionAge: String?
  /// The limits of each rule. Only `retentionAge` makes a rule with these delete anything.
  var ruleLimits = SimulationPlan.ampleRuleLimits
  static let ampleRuleLimits = "1GiB:512MiB/user"
  var network = NetworkConditions()
  /// The event loops of each node; nil if each has its own random number.
  var eventLoops: Int?
  /// The last edge can have more event loops than the other nodes, and be far from them.
  var lastEdge: (loops: Int?, distance: TimeSpan) = (nil, .zero)
  /// The budget of all links of a node, and what is reserved for each lane; nil for the real sizes.
  var linkBudget: (bytes: Int, reserved: Int)?
  /// With so many bytes in its queue, a link takes no more publishes; nil for the real size.
  var linkPublishBytes: Int?
  /// How often a thread of a node has to wait some milliseconds for a processor.
  var lateThreadsPerThousand = 0
  /// Each fault is drawn from this list, in which a kind can occur several times.
  var faults: [FaultKind] = []
  /// The faults that follow the random ones, and stay.
  var lasting: LastingFaults?
  /// The mean time between two faults.
  var meanFaultMilliseconds = 5000
  /// How long faults last, in percent of the usual time.
  var faultDurationPercent = 100
  /// How often the process or the power stops soon after a start, at a random operation of the disk.
  var interruptedStartPercent = 0
  /// How often a broker is stopped right after it has begun to copy a shard.
  var ambushPercent = 0
  /// Brokers whose disks may be damaged: a minority, unless `damagesMajority`.
  var damageableBrokers: [Int] = []
  /// The disks of all brokers may be damaged, each once. Shards may then stop, but must not lose or change anything
  /// silently.
  var damagesMajority = false
  /// Whether an operator restarts and replaces brokers, as the documentation describes.
  var hasOperator = false
  /// Whether nodes change between this program and `NextRelease`, until the upgrade is finished.
  var upgrades = false
  /// Whether an administrator changes the settings, and nodes start with wrong options.
  var changesSettings = false
  /// In half of those runs, the retention changes between this and a year.
  static let changingAge = TimeSpan.seconds(8)
  /// See `SlowJobs` and `SimulatedRuleEditor`.
  var hasSlowJobs = false
  var editsRules = false
  /// How the machines sleep at the end of the run.
  var sleep: MachineSleep?
  /// How far the system clocks of all brokers are ahead at the start, in milliseconds. They are corrected after 20 s.
  /// Stored messages then have times in the future.
  var clocksStartAhead: Int64 = 0

  /// Three brokers and two edges with some clients, and no faults. A scenario changes what it needs.
  init(scenario seed: UInt64) {
    self.seed = seed
    duration = .zero
  }

  public init(seed: UInt64, duration: TimeSpan = .seconds(300)) {
    self.seed = seed
    self.duration = duration
    var draw = Draw(random: SeededGenerator(seed: seed ^ 0x7469_6469_6e67_7321))
    drawNodes(&draw)
    drawClients(&draw)
    drawFaults(&draw)
    ambushPercent = draw(0, 10, 40)
    if seed % 7 < 4 { drawLastingFaults(&draw) }
    splits = draw.one(in: 2)
    // A copy of the directories would bring back earlier settings.
    changesSettings = seed / 2 % 3 == 0 && !hasOperator && !damagesMajority && !hasShortRetention
    if changesSettings, seed % 2 == 0, lasting == nil, clocksStartAhead == 0 {
      shortenRetention(to: Self.changingAge.text)
    }
    // The new feature needs a shard that works, room on its disks, and a log that no backup replaces.
    upgrades = seed % 7 == 3 && !hasOperator && !damagesMajority && retentionAge == nil
    drawSlowness()
    // Lasting faults and small disks come with bounds in time, which hold only for sizes that a node really has.
    if lasting == nil, !hasSmallDisks {
      // Beyond this limit, an edge drops unstored messages, and the ticker requires the last ones.
      sizes.least = .drawn(seed: seed, except: hasTicker ? ["fanout.waitingBytes"] : [])
    }
    // It needs all messages when it reconnects.
    hasAuditor = managesClients && !hasShortRetention && !hasOperator && !damagesMajority
    drawEdges()
    if seed % 5 == 4 { editRulesOfLongHistory() }
    if duration >= .seconds(600) {
      // Long runs are like real clusters: quiet most of the time.
      thinkMilliseconds *= 6
      clientMilliseconds *= 6
      meanFaultMilliseconds *= 6
      network.stragglers = min(network.stragglers, 20)
    }
  }

  private struct Draw {
    var random: SeededGenerator

    mutating func callAsFunction<Choice>(_ choices: Choice...) -> Choice { choices[random.below(choices.count)] }
    mutating func one(in count: Int) -> Bool { random.below(count) == 0 }
  }

  private mutating func drawSlowness() {
    var draw = Draw(random: SeededGenerator(seed: seed ^ 0x736c_6565_70))
    // A rule that keeps messages for ever would leave small disks full.
    editsRules = hasShortRetention && (splits || changesSettings) && diskBytes >= 1 << 30
    hasSlowJobs = draw.one(in: 2) || editsRules
    // The check needs shards that work, and whose time was right before.
    guard draw.one(in: 6), !damagesMajority, diskBytes >= 1 << 30, clocksStartAhead == 0, !faults.contains(.clockJump)
    else { return }
    // Its message must not reach the subscribers of the ledger's topics.
    guard wildcard == "+" else { return }
    sleep = MachineSleep(isReported: draw.one(in: 3), restartsBrokers: draw.one(in: 2))
  }

  /// A rule that is applied to the wrong topics shows best on a long history, which must be counted from the disk.
  private mutating func editRulesOfLongHistory() {
    guard lasting == nil, !hasShortRetention, !hasOperator, !damagesMajority, !upgrades, !changesSettings else {
      return
    }
    shortenRetention(to: "1h")
    (editsRules, hasSlowJobs, hasAuditor, sleep, sizes.tail) = (true, true, false, nil, 1 << 10)
  }

  private mutating func drawNodes(_ draw: inout Draw) {
    brokers = draw(1, 3, 3, 3, 3, 4, 4, 5, 5, 7)
    replicas = brokers >= 5 ? draw(3, 5) : min(brokers, 3)
    isClustered = brokers > 1 || draw.one(in: 2)
    edges = isClustered ? draw(0, 1, 2, 2, 3) : 0
    brokersServeClients = edges == 0 || draw.one(in: 2)
    shards = draw(1, 2, 3, 4)
    keepsFirstLevelTogether = draw(false, false, true)
    setRules(draw([], [], [], ["t1/#"], ["t2", "n/#"]))
    if draw.one(in: 4) { sizes.logBytes = draw(64 << 10, 256 << 10) }
    sizes.append = draw(400, 2 << 10, 16 << 10)
    sizes.tail = draw(1 << 10, 8 << 10, 64 << 10)
    sizes.cache = draw(1 << 10, 8 << 10, 64 << 10)
    sizes.page = draw(500, 4 << 10, 32 << 10)
    sizes.readerBuffer = draw(500, 4 << 10, 64 << 10)
    sizes.sharedFilters = [64, 0, 2][Int(seed % 3)]
    sizes.hasShortTurns = seed % 5 == 1
    if seed % 5 == 2 { sizes.timeOfWork = .microseconds(20) }
    sizes.hasBackgroundWork = seed % 3 == 1
    sizes.limitsReads = seed % 5 < 2
    sizes.topicHashMask = [.max, 3, .max, 1][Int(seed % 4)]
    sizes.indexNode = [16, 100, 1 << 10][Int(seed / 4 % 3)]
    sizes.callsPerRead = [1024, 1, 5][Int(seed / 3 % 3)]
    sizes.window = draw(500, 4 << 10, 64 << 10)
    sizes.snapshotEveryEntries = draw(50, 300, 2000)
    sizes.writeAheadLog = draw(16 << 10, 40 << 10, 128 << 10)
    sizes.checkpointAfter = .seconds(draw(1, 10, 60))
    network = NetworkConditions(
      loss: draw(0, 0, 10, 100, 1000), duplication: draw(0, 0, 50, 500), stragglers: draw(0, 0, 20, 200),
      delayMicroseconds: draw(100, 500, 5000), jitterMicroseconds: draw(100, 1000, 20_000))
    lateThreadsPerThousand = draw(0, 2, 50)
  }

  private mutating func drawEdges() {
    var draw = Draw(random: SeededGenerator(seed: seed ^ 0x65_6467_6573))
    if draw.one(in: 6) { lastEdge.loops = 8 }
    if draw.one(in: 6) { lastEdge.distance = .milliseconds(40) }
    // Lasting faults begin when all edges are live. With one record in each page, a distant edge would catch up by 11
    // messages a second, and the clients publish up to 90.
    if lasting != nil, lastEdge.distance > .zero { sizes.callsPerRead = NodeSizes().callsPerRead }
    // So small a budget is a fault that never ends: it drops unstored messages, and makes stored ones late.
    if draw.one(in: 2), !hasTicker, lasting == nil { linkBudget = (draw(0, 4000), draw(300, 2000)) }
    // The clients of lasting faults must be served within a bound, and those of an operator must survive a restore.
    guard lasting == nil, !hasOperator, !damagesMajority else { return }
    hasBursts = draw.one(in: 2)
    if draw.one(in: 3) { linkPublishBytes = draw(1, 300, 3000) }
  }

  mutating func setRules(_ filters: [String]) {
    do { rules = try filters.map { try Filter($0) } } catch { preconditionFailure("\(error)") }
  }

  /// The value of `--topic-retention`.
  var topicRetention: String { rules.map { "\($0)=\(ruleLimits)" }.joined(separator: ",") }

  private mutating func drawClients(_ draw: inout Draw) {
    publishers = draw(2, 3, 4, 6)
    subscribers = draw(3, 4, 6, 8)
    consumers = draw(0, 1, 2)
    members = draw(0, 2, 4)
    thinkMilliseconds = draw(50, 200, 500, 1500)
    payloadBytes = draw(8, 40, 300)
    disconnectPercent = draw(2, 10, 30)
    hasAccessRules = draw.one(in: 2)
    hasHostileClient = draw.one(in: 4)
    hasPoller = draw.one(in: 3)
    hasTicker = seed % 3 == 1
    wantsMercure = seed % 3 == 2
    managesClients = seed % 4 == 2
    hasWebhook = seed % 5 < 2
    http2Percent = draw(0, 30, 100)
    // The following clients need all messages when they reconnect.
    guard !hasShortRetention else { return }
    hasDatabase = seed % 7 < 3
    hasPipeliningProducer = draw.one(in: 3)
    streamWriters = draw(0, 0, 0, 1, 2, 3)
    clients = draw(0, 0, 1, 2, 3, 4)
    workers = clients > 0 ? draw(0, 0, 2, 4) : 0
    redisClients = [0, 0, 1, 3][Int(seed / 3 % 4)]
    hasRedisPrefix = redisClients == 0
    hasHTTPWorker = seed % 3 > 0
    clientMilliseconds = draw(30, 100, 400)
    clientDisconnectsPerThousand = draw(3, 15, 60)
  }

  private mutating func drawFaults(_ draw: inout Draw) {
    meanFaultMilliseconds = draw(1500, 4000, 10_000)
    interruptedStartPercent = draw(0, 10, 30)
    if draw.one(in: 8) { clocksStartAhead = draw(3_600_000, 86_400_000) }
    for kind in FaultKind.allCases { faults += repeatElement(kind, count: draw(0, 0, 0, 1, 3, 8)) }
    damageableBrokers = Array(
      (0..<brokers).map { ($0 + Int(seed % 7)) % brokers }.prefix(draw.random.below((replicas + 1) / 2)))
    guard replicas >= 3 else { return }
    switch draw.random.below(16) {
    case 0, 1:
      // Leaders change in quick succession. This finds bugs that need several elections in a row.
      meanFaultMilliseconds = draw(200, 400, 800)
      faultDurationPercent = draw(10, 20, 40)
      network.delayMicroseconds = draw(500, 5000, 20_000)
      network.jitterMicroseconds = draw(1000, 30_000)
      setFaults([
        .kill: 4, .powerCut: 4, .newLeaderKill: draw(0, 6), .pause: 2, .isolation: 4, .oneWayPartition: 3,
        .partition: 2, .stalledDisk: 3, .drain: 1,
      ])
    case 2, 3:
      damageableBrokers = [draw.random.below(brokers)]
      meanFaultMilliseconds = draw(500, 1500)
      faultDurationPercent = draw(20, 50)
      setFaults([
        .kill: 2, .allPowerCut: 4, .powerCut: 2, .isolation: 3, .shortFile: 4, .bitRot: 4, .damagedWriteAheadLog: 4,
        .stalledDisk: 1, .damagedState: 6,
      ])
    case 4:
      // The disks of all brokers are damaged, one after another, between power cuts.
      damagesMajority = true
      damageableBrokers = Array(0..<brokers)
      sizes.logBytes = nil
      // If shard 0 stops, a node that starts lacks the revocations and admits no user, so the other shards could not be
      // checked.
      hasAccessRules = false
      clients = 0
      workers = 0
      consumers = 0
      streamWriters = 0
      redisClients = 0
      hasWebhook = false
      hasDatabase = false
      meanFaultMilliseconds = draw(500, 2000)
      faultDurationPercent = draw(20, 50)
      setFaults([
        .kill: 2, .allPowerCut: 3, .powerCut: 2, .isolation: 3, .shortFile: 1, .missingFile: 1, .bitRot: 2,
        .lostVote: 1, .damagedSnapshot: 1,
        .damagedWriteAheadLog: 3,
      ])
    case 5...8:
      // A replaced disk is a lost disk, so no other disk is damaged.
      hasOperator = true
      // It may restore the brokers, but not the database.
      hasDatabase = false
      damageableBrokers = []
      // If all other nodes restart too, none knows the name of a broker that was replaced. Only this time helps then.
      replaceAfterSeconds = 30
      // These clients cannot return to the time of a backup.
      hasPoller = false
      hasPipeliningProducer = false
      hasTicker = false
      faults.removeAll { $0 == .fullDisk || $0 == .drain }
    case 9, 10:
      // Replicas move away from each broker that is down for a moment.
      replaceAfterSeconds = 2
    case 11: fillDisks()
    default: break
    }
  }

  private mutating func drawLastingFaults(_ draw: inout Draw) {
    // Such clusters need not serve even without further faults.
    guard !damagesMajority, retentionAge == nil else { return }
    let kinds = FaultKind.allCases.flatMap(\.lastingForms).filter { replicas >= 3 || !$0.needsReplicas }
    let first = kinds[draw.random.below(kinds.count)]
    let second = kinds[draw.random.below(kinds.count)]
    let isPair = first.isCombinable && second.isCombinable && draw.one(in: 2)
    let milliseconds = first == .restartOfAll ? draw(150, 300) : draw(0, 0, 0, 20, 150)
    lasting = LastingFaults(kinds: isPair ? [first, second] : [first], syncTime: .milliseconds(milliseconds))
    var other = SeededGenerator(seed: seed)
    lasting?.diskFault = DiskFault.all[other.below(DiskFault.all.count)]
    if milliseconds >= 150 { sizes.makeRoomForSlowDisks() }
  }

  /// Publishers fill the small disks again and again. Only the expiry of their messages makes room.
  mutating func fillDisks() {
    diskBytes = (5 << 20) + (1000 << 10)
    payloadBytes = 2000
    thinkMilliseconds = 50
    shortenRetention(to: "15s")
    faults.removeAll { $0 == .fullDisk }
  }

  /// Also removes the clients that need all messages when they reconnect.
  mutating func shortenRetention(to age: String) {
    retentionAge = age
    clients = 0
    workers = 0
    redisClients = 0
    streamWriters = 0
    hasPipeliningProducer = false
    clocksStartAhead = 0
  }

  private mutating func setFaults(_ weights: KeyValuePairs<FaultKind, Int>) {
    faults = weights.flatMap { repeatElement($0.key, count: $0.value) }
  }

  /// Splits get these faults, besides those of the seed.
  var faultsOfSplits: [FaultKind] {
    [.kill, .powerCut, .powerCut, .allPowerCut, .isolation, .linkCut, .pause, .edgePause, .stalledDisk]
      + (hasOperator || retentionAge != nil ? [] : [.fullDisk])
  }

  /// Whether retention deletes messages that subscribers have not read yet.
  var hasShortRetention: Bool { retentionAge != nil || sizes.logBytes != nil }

  /// Its pages need all updates when they reconnect, and cannot return to the time of a backup.
  var hasMercure: Bool { wantsMercure && hasAccessRules && !hasShortRetention && !hasOperator }

  /// The filter for all numbered topics. Those of durable streams and of scripts have several levels, so `+` does not
  /// select them.
  var wildcard: String {
    duration == .zero || lasting != nil || streamWriters > 0 || hasHostileClient || hasPipeliningProducer || hasTicker
      || hasMercure || hasDatabase
      ? "+" : "#"
  }

  /// A topic filter as it is written in an address.
  static func encode(_ filter: String) -> String {
    filter.map { $0 == "#" ? "%23" : $0 == "+" ? "%2B" : "\($0)" }.joined()
  }

  /// They need keys, and their topic must not reach the subscribers of the ledger's topics.
  var pusherClients: Int { hasAccessRules && wildcard == "+" ? members : 0 }

  // MARK: The configuration of a node

  static let dataPath = "/data"
  static let secretPath = "/etc/secret"
  static let rulesPath = "/etc/rules"
  static let tokenSecretPath = "/etc/token-secret"
  static let applicationsPath = "/etc/applications"
  static let brokersName = "brokers"

  /// The options of `tidings serve`.
  func options(of machine: SimulatedMachine) -> [String] {
    var text = """
      --node \(machine.name) --http \(machine.address(.http)) --mqtt \(machine.address(.mqtt)) --data \(Self.dataPath) --shards \(shards)
      --retention \(retentionAge ?? "365d"),1GiB --drain-window 3s --write-timeout 20s
      --mqtt-max-session-expiry 1h --mqtt-max-inflight 12 --redis \(machine.address(.redis))
      """
    let hasAccessRules = hasAccessRules && !machine.lacksRules
    text += hasAccessRules ? " --access \(Self.rulesPath) --jwt-secret-file \(Self.tokenSecretPath)" : " --auth none"
    if hasAccessRules { text += " --applications \(Self.applicationsPath)" }
    if machine.isBroker { text += " " + brokerOptions }
    // Edges learn these from the brokers.
    if machine.isBroker, !rules.isEmpty { text += " --topic-retention " + topicRetention }
    if hasDatabase { text += " --postgres-file \(SimulatedDatabase.urlFile) --postgres-topics db/#" }
    if managesClients { text += " --client-events stored" }
    if hasTicker { text += " --unstored n/rule,\(redisPrefix)n/redis/+" }
    if redisPrefix.isEmpty { text += " --redis-prefix none" }
    if isClustered {
      text += """
         --role \(!machine.isBroker ? "edge" : brokersServeClients ? "all" : "broker") --cluster \(machine.address(.cluster))
        --cluster-secret-file \(Self.secretPath) --join \(Self.brokersName):\(SimulatedPort.cluster.rawValue) --bootstrap-expect \(brokers)
        --replicas \(replicas) --replace-after \(replaceAfterSeconds)s
        """
    }
    return text.split(whereSeparator: \.isWhitespace).map(String.init)
  }
}

/// The sizes and times of a node that no option sets, or not as small. With these, every buffer is full and every file
/// is replaced within seconds.
struct NodeSizes {
  var page = 8 << 10
  var cache = 8 << 10
  /// Bytes that may wait for one subscriber of a live stream, and for one that catches up.
  var readerBuffer = 8 << 10
  var window = 8 << 10
  var sharedFilters = 2
  /// Whether one page fills a link, and few reads fill the window of a router.
  var limitsReads = false
  /// Whether all input and nearly all reads must wait for their turn, as beside an expensive client.
  var hasShortTurns = false
  /// How long an event loop works between two looks at the clock. Each loop over much data looks after each step.
  var timeOfWork = TimeSpan.microseconds(1)
  /// Whether another thread encodes, decodes and divides each state, as it does with large ones.
  var hasBackgroundWork = false
  var tail = 16 << 10
  var append = 8 << 10
  var snapshotEveryEntries = 400
  /// The size of the logs for each of the first shards, if it is smaller than `--retention` can make it.
  var logBytes: Int?
  var writeAheadLog = 24 << 10
  /// How long a write-ahead log may contain writes that are not synced in their own files.
  var checkpointAfter = TimeSpan.seconds(1)
  var checkPause = TimeSpan.seconds(20)
  var segment = 32 << 10
  var eraseAfter = TimeSpan.seconds(10)
  /// With few bits, the names of topics collide in the index.
  var topicHashMask = UInt32.max
  var indexNode = 100
  var callsPerRead = 1024
  var least = LeastLimits.none

  var hasFewCallsPerRead: Bool { callsPerRead < NodeSizes().callsPerRead || least.contains("callsPerRead") }

  /// With the small sizes, most rounds of the writer begin a segment or empty the write-ahead log, which takes dozens of
  /// syncs. No real broker does that.
  mutating func makeRoomForSlowDisks() {
    segment = 512 << 10
    writeAheadLog = 1 << 20
    checkpointAfter = .seconds(10)
    snapshotEveryEntries = 2000
  }

  func adjust(_ settings: inout EdgeSettings) {
    settings.fanout.recentCacheBytes = cache
    settings.fanout.readerBuffer = readerBuffer
    settings.fanout.newestBytes = readerBuffer / 2
    settings.fanout.sharedFilters = sharedFilters
    settings.reading.pageBytes = page
    settings.reading.smallestPageBytes = min(page, settings.reading.smallestPageBytes)
    settings.reading.window = window
    settings.reading.heldPushBytes = 64 * page
    settings.reading.catchUpFilters = sharedFilters
    if hasShortTurns {
      settings.inputTime = .zero
      settings.unansweredBytes = 16 << 10
      settings.waitingPageBytes = 0
      settings.jobTime = .zero
      settings.fanout.deliveryTime = .zero
      settings.fanout.burstTime = .seconds(-1)
      settings.fanout.burstPerSubscriber = 2
    }
    least.apply(LeastLimits.edge, to: &settings)
  }

  func adjust(_ settings: inout BrokerSettings) {
    if hasShortTurns { (settings.jobTime, settings.commitTime) = (.zero, .zero) }
    settings.writeAheadLog.length = writeAheadLog
    settings.writeAheadLog.checkpointAfter = checkpointAfter
    settings.journal.segmentBytes = segment
    settings.journal.firstReserveBytes = segment / 8
    settings.journal.largestReserveBytes = segment / 4
    settings.journal.indexSpacingBytes = 1 << 10
    settings.journal.indexSaveBytes = segment / 4
    settings.journal.scanBytes = 8 << 10
    settings.journal.indexNodeBytes = indexNode
    settings.journal.smallestIndexingBytes = 1 << 10
    settings.adjustReplica = { settings in
      if hasShortTurns { settings.rowsPerStep = 1 }
      if hasBackgroundWork { settings.largestStateInTurn = 0 }
      settings.snapshotEveryEntries = snapshotEveryEntries
      settings.garbageBytes = 4 << 10
      settings.smallestErasure = 500
      settings.eraseAfter = eraseAfter
      settings.examinedBytesPerErasure = 8 << 10
      settings.checkPause = checkPause
      settings.recentTailBytes = tail
      settings.readChunkBytes = 4 << 10
      settings.callsPerRead = callsPerRead
      settings.topicHashMask = topicHashMask
      settings.bytesPerIndexingStep = segment / 4
      settings.raft.entryCacheBytes = tail
      settings.raft.maximumAppendBytes = append
      settings.raft.snapshotChunkBytes = 2 << 10
      least.apply(LeastLimits.replica, to: &settings)
    }
    least.apply(LeastLimits.broker, to: &settings)
  }
}
