/// The settings that must be the same on all nodes, and that can change while the nodes run. The log of shard 0 decides
/// each change, and the newer settings always win.
public struct ClusterSettings: Hashable, Sendable {
  /// The retention limits of one rule, or of all topics without a rule.
  public struct Limits: Hashable, Sendable {
    /// The age that means "no limit". A rule needs it to override the age in `retention`.
    public static var forever: TimeSpan { TimeSpan(nanoseconds: .max) }

    public var age: TimeSpan?
    public var bytes: Int?
    public var bytesPerUser: Int?

    public init(age: TimeSpan? = nil, bytes: Int? = nil, bytesPerUser: Int? = nil) {
      self.age = age
      self.bytes = bytes
      self.bytesPerUser = bytesPerUser
    }
  }

  /// Topics with limits of their own.
  public struct Rule: Hashable, Sendable {
    public var filter: Filter
    public var limits: Limits

    public init(_ filter: Filter, _ limits: Limits) {
      self.filter = filter
      self.limits = limits
    }
  }

  public static let replicaRange = 1...9
  public static let messageRange = 1024...64 << 20
  /// A late MQTT will is recognized as outdated only for 60 s, which must include an election; see `LateWill`.
  public static let edgeTimeoutRange = TimeSpan.seconds(5)...TimeSpan.seconds(45)
  /// The most filters in `rules`, and again in `unstored`. Each publish compares its topic with all of them.
  public static let maximumFilters = 64
  /// The total size of the filters in `rules`, and again in `unstored`.
  public static let maximumFilterBytes = 4096
  /// The total size of the filters in `presenceEvents`. They must leave room within `maximumAddedBytes`.
  public static let maximumPresenceFilterBytes = 1024
  /// The total size of the settings that are coded with `Coder.added`, in this release or a later one.
  public static let maximumAddedBytes = 4096
  /// The maximum size of the encoded settings.
  public static let maximumLength = (16 << 10) + ShardMap.maximumLength

  /// The version is 1 in a new cluster, and 0 on a broker that has lost its copy.
  public var version: UInt64 = 1
  /// The format level never goes down. Settings that release 0.6.0 has stored count as having the baseline.
  public var level: FormatLevel {
    get { max(storedLevel, .baseline) }
    set { storedLevel = newValue }
  }
  private var storedLevel = FormatLevel.baseline
  public var retention = Limits(age: .seconds(24 * 3600), bytes: 16 << 30)
  /// The first rule that matches a topic applies.
  public var rules: [Rule] = []
  /// The shard map after all requested splits. The leader of each shard carries out the splits of that shard.
  public var plannedMap = ShardMap(1)
  /// The plan is carried out up to this number of shards. The leader of shard 0 raises it by one after each split. So a
  /// leader that has not heard of a cancellation cannot begin a split that another plan has given to another shard.
  public var allowedShards = ShardMap.maximumCount
  /// The messages of these topics are not stored.
  public var unstored: [Filter] = []
  /// The maximum size of a message, and of a request that contains several.
  public var maximumMessage = 1 << 20
  public var replicas = 3
  /// How long a broker can be down before others copy its shards.
  public var replaceAfter = TimeSpan.seconds(600)
  /// If false, a publish counts as stored at the end of its turn, and is synced afterwards.
  public var waitsForDisk = true
  /// How long an edge can be silent before its clients are announced as gone.
  public var edgeTimeout = ClusterSettings.edgeTimeoutRange.lowerBound
  /// Nil if the cluster has never had a continuous backup, or if an operator has ended it.
  public private(set) var backup: BackupRecord?
  /// Whether the backup of this restored cluster has found the cluster that it replaces still running. This cluster is
  /// then probably a rehearsal, so it takes over a place only with `--force`, even if the owner falls silent later.
  public private(set) var hasMetLivingOwner = false
  /// Counts the changes of the two fields above. They leave `version` as it is. Otherwise an operator who takes a minute
  /// to confirm a change would be told that another change came first.
  private var backupVersion: UInt64 = 0
  /// The clusters from which this one was restored, the parent first. Only a restore changes the list.
  public var ancestors: [Ancestor] = []
  /// When `tidings restore` made this cluster. Nil if the cluster was not restored.
  public var restoredAt: WallTime?
  /// How many of the first `ancestors` this cluster replaces. A copy replaces none, and its successor only the copy.
  public var replacedCount = 0
  /// When a member joins or leaves one of these topics, an event is stored; see `EventTopics.presence`.
  public var presenceEvents: [Filter] = []
  /// The settings of later releases. If this node dropped them when it saves or forwards the others, a newer node could
  /// learn this version without them, and would never ask for it again.
  private var unknownAdditions: [UInt8] = []

  public init(replicas: Int = 3) { self.replicas = replicas }

  /// What a broker uses until it learns the settings. It deletes nothing.
  public static var unknown: ClusterSettings {
    var settings = ClusterSettings()
    settings.version = 0
    settings.retention = Limits()
    return settings
  }

  /// Whether these settings only stand in for those that the broker has yet to learn. See `unknown`.
  public var areUnknown: Bool { version == 0 }

  public func isNewer(than other: ClusterSettings) -> Bool {
    (version, backupVersion) > (other.version, other.backupVersion)
  }

  public mutating func record(backup new: BackupRecord?) {
    guard new != backup else { return }
    backup = new
    backupVersion &+= 1
  }

  public mutating func record(hasMetLivingOwner new: Bool) {
    guard new != hasMetLivingOwner else { return }
    hasMetLivingOwner = new
    backupVersion &+= 1
  }

  /// These settings with the record of the backup that `other` has.
  public func withBackup(of other: ClusterSettings) -> ClusterSettings {
    var settings = self
    (settings.backup, settings.backupVersion) = (other.backup, other.backupVersion)
    settings.hasMetLivingOwner = other.hasMetLivingOwner
    return settings
  }

  /// The split that creates the next shard, if one is planned and may begin. Its offset is not known yet.
  public func nextSplit(after map: ShardMap) -> ShardMap.Split? {
    map.isComplete && min(plannedMap.count, allowedShards) > map.count ? plannedMap.splits[map.count - 1] : nil
  }

  public func isSplitting(_ map: ShardMap) -> Bool { !map.isComplete || plannedMap.count > map.count }

  /// The limits of a rule, or of the topics without a rule. A limit that the rule omits is taken from `retention`. If
  /// `retention` omits it too, there is no limit.
  public func limits(of rule: Rule?) -> Limits {
    guard let own = rule?.limits else { return retention }
    return Limits(age: own.age ?? retention.age, bytes: own.bytes ?? retention.bytes, bytesPerUser: own.bytesPerUser)
  }

  /// Whether a client stores events by entering some topic of the filter.
  public func storesJoins(on filter: Filter) -> Bool { presenceEvents.contains(where: filter.overlaps) }

  /// Whether these settings alone bound what one user can store on all topics of the filter.
  public func limitsEachUser(on filter: Filter) -> Bool {
    if unstored.contains(where: { $0.covers(filter) }) { return true }
    for rule in rules where rule.filter.overlaps(filter) {
      if rule.limits.bytesPerUser == nil { return false }
      if rule.filter.covers(filter) { return true }
    }
    return false
  }

  public func isUnstored(_ topic: UnsafeRawBufferPointer) -> Bool { unstored.contains { $0.matches(topic) } }
}

extension ClusterSettings: Coded {
  public static let blanks = [ClusterSettings()]

  public func coded(by c: Coder) -> ClusterSettings {
    func amount(_ value: Int) -> Int {
      let found = c.number(value)
      c.require(found > 0, .outOfBounds)
      return found
    }
    func time(_ span: TimeSpan) -> TimeSpan { TimeSpan(nanoseconds: Int64(amount(Int(span.nanoseconds)))) }
    func limits(_ value: Limits) -> Limits {
      Limits(
        age: c.optional(value.age, blank: .zero, time), bytes: c.optional(value.bytes, blank: 0, amount),
        bytesPerUser: c.optional(value.bytesPerUser, blank: 0, amount))
    }
    var settings = self
    settings.version = c.number(version)
    settings.storedLevel = c.value(storedLevel)
    settings.retention = limits(retention)
    settings.rules = c.list(rules, atMost: Self.maximumFilters, blank: Rule(.blank, Limits())) {
      Rule(c.value($0.filter), limits($0.limits))
    }
    settings.plannedMap = c.value(plannedMap)
    settings.allowedShards = c.number(allowedShards, atMost: ShardMap.maximumCount)
    settings.unstored = c.list(unstored, atMost: Self.maximumFilters)
    settings.maximumMessage = c.number(maximumMessage)
    settings.replicas = c.number(replicas)
    settings.replaceAfter = time(replaceAfter)
    settings.waitsForDisk = c.flag(waitsForDisk)
    settings.ancestors =
      c.added(1, ancestors.isEmpty ? nil : ancestors, blank: []) { c.list($0, atMost: Ancestor.maximumCount) } ?? []
    settings.restoredAt = c.added(2, restoredAt, blank: .blank) { c.value($0) }
    settings.replacedCount =
      c.added(3, replacedCount == 0 ? nil : replacedCount, blank: 0) { c.number($0, atMost: Ancestor.maximumCount) }
      ?? 0
    settings.presenceEvents =
      c.added(4, presenceEvents.isEmpty ? nil : presenceEvents, blank: []) { c.list($0, atMost: Self.maximumFilters) }
      ?? []
    settings.backup = c.added(5, backup)
    settings.backupVersion = c.added(6, backupVersion == 0 ? nil : backupVersion, blank: 0) { c.number($0) } ?? 0
    let usualTimeout = Self.edgeTimeoutRange.lowerBound
    settings.edgeTimeout =
      c.added(7, edgeTimeout == usualTimeout ? nil : edgeTimeout, blank: .zero, time) ?? usualTimeout
    settings.hasMetLivingOwner = c.added(8, hasMetLivingOwner ? true : nil, blank: true) { $0 } ?? false
    settings.unknownAdditions = c.unknownAdditions(unknownAdditions, atMost: Self.maximumAddedBytes)
    c.require(settings.version < UInt64(Int.max), .outOfBounds)
    c.require(
      Self.messageRange.contains(settings.maximumMessage) && Self.replicaRange.contains(settings.replicas), .outOfBounds
    )
    return settings
  }

  /// Settings were checked when they were parsed or decoded, so this cannot fail.
  public var bytes: Bytes { encodedWithinLimits() }
}
