import OutgoingHTTP
import Configuration
import Core
import Disks
import Glibc
import JSON
import Linux
import Restore
import Terminal

/// The shards that a restore reads.
struct RestoreSource {
  let cluster: ClusterID
  let shards: [ShardBackup]
  let shardMap: ShardMap
  let time: String
  let hadAccessControl: Bool
  /// The copies in data directories.
  var savedSettings: [ClusterSettings] = []
  /// That of a backup. If an upgrade was finished after shard 0 was copied, its settings have a lower one.
  var level = FormatLevel.baseline
  /// Nil if the cluster had no name, or the backup lacks it.
  var name: String?

  /// nil if all copies are lost.
  var settings: ClusterSettings? {
    (savedSettings + shards.compactMap(\.settings)).filter { !$0.areUnknown }.max { $1.isNewer(than: $0) }
  }
}

/// `tidings restore`: builds the data directory of a new cluster's first node, from a backup or from the directories of
/// surviving brokers.
enum RestoreCommand {
  static let description = CommandDescription(
    name: "tidings restore", synopsis: "--data DIR (--replace | --copy NAME) [OPTION…] PLACE…",
    summary:
      "Create the data directory of a new cluster from a backup, or from the data directories of the brokers that are left of a cluster.",
    options: [
      OptionDescription(
        "data", "DIR", "the data directory to create; it must be new, empty, or that of a broker without a cluster"),
      OptionDescription(
        switch: "replace",
        "the new cluster takes over the name, webhooks, edges and backup of the old one, which is lost"),
      OptionDescription("copy", "NAME", "the new cluster is a separate one with this name, and its webhooks are held"),
      OptionDescription(
        "at", "TIME", default: "the newest",
        "with a continuous backup: the moment to restore, such as 2026-01-31T12:00:00Z"),
      OptionDescription("shards", "COUNT", default: "as in the backup", "the number of shards of the new cluster"),
      OptionDescription(
        "topic-retention", "FILTER=LIMITS,…", default: "as in the backup", "as for 'tidings serve', or 'none'"),
      OptionDescription(
        switch: "accept-loss", "with data directories: restore the rest if shards are missing or damaged"),
      OptionDescription(switch: "force", "with --replace: go on even if the backup's cluster is still running"),
      OptionDescription(switch: "hold-webhooks", "with --replace: let no webhook post until you release it"),
      OptionDescription(switch: "show", "only say which cluster is in PLACE, and as of when"),
      Consent.option(before: "--shards or --topic-retention delete messages"),
      Output.option,
    ] + BackupOptions.options, operands: 0...1024,
    notes: [
      BackupOptions.note,
      "If a cluster has lost most of its brokers for good, stop the others and name their data directories instead of a backup. Each shard is "
        + "taken from its newest replica. The directories are not changed, unless --data is one of them: its files then move to "
        + "the folder '\(RestoreTarget.keptName)' within it.",
      "Start one node with the directory. For a cluster, start the other brokers with empty directories: they copy the data from the first one.",
    ],
    examples: [
      "tidings restore --data /var/lib/tidings --replace /mnt/backups/monday",
      "tidings restore --data new --copy staging --shards 64 s3://backups/tidings/monday",
      "tidings restore --data new --replace /mnt/broker-1 /mnt/broker-4",
    ])

  static func run(_ arguments: Arguments) throws -> Int32 {
    if arguments.has("show") { return try RestorePreview.run(arguments) }
    guard let path = arguments.text("data"), !path.isEmpty else {
      throw UsageError("--data is missing", hint: "add --data DIR")
    }
    let options = try RestoreOptions(arguments)
    let store = try BackupOptions.store(arguments)
    let moment = try moment(arguments)
    do {
      _ = try SystemResources.raiseDescriptorLimit()
      let places = arguments.operands
      let isBackup = places.count == 1 && !SurvivingDirectories.isDataDirectory(places[0])
      let survivors = isBackup ? nil : try SurvivingDirectories(places, target: path)
      // Their locks keep the brokers from starting until everything is read.
      defer { withExtendedLifetime(survivors) {} }
      let target = try RestoreTarget(path, isSource: survivors?.includesTarget == true)
      defer { target.removeUnfinished() }
      let (messages, state, time) = try restore(to: target, options, arguments) {
        if isBackup, let history = try BackupHistory(arguments, in: store) {
          if options.copyName == nil, !arguments.has("force") { try requireStoppedOwner(of: store, named: places[0]) }
          return try history.source(at: moment, spoolingIn: path)
        }
        guard moment == nil else { throw BackupError("\(places[0]) is no continuous backup; leave out --at") }
        return try survivors?.read(acceptingLoss: arguments.has("accept-loss")) ?? backup(in: store, named: places[0])
      }
      let shards = state.shardMap.count
      return Output.result(
        "\(path): \(messages) messages in \(shards) \(shards == 1 ? "shard" : "shards") as of \(time)\n", arguments
      ) {
        $0.member("messages", Int(clamping: messages))
        $0.member("shards", shards)
        $0.member("time", time)
        $0.member("name", orNull: state.clusterName)
        $0.member("copy", options.copyName != nil)
      }
    } catch let error where !(error is Consent.Refused) {
      Console.show(problem: "nothing was restored: \(error)", hint: "")
      return ExitCode.failed
    }
  }

  /// A successor of a running cluster would post its webhooks a second time, and take its backup.
  private static func requireStoppedOwner(of store: any BackupStore, named place: String) throws {
    Console.printNotice("\(place): watching for \(LifeWatch.duration.text), to make sure that its cluster has stopped")
    guard try store.hasLivingOwner() else { return }
    throw BackupError(
      "the cluster that writes to \(place) is still running. For a rehearsal or a second cluster, use --copy NAME "
        + "instead of --replace. To replace that cluster, stop it first, or add --force")
  }

  private static func moment(_ arguments: Arguments) throws(UsageError) -> WallTime? {
    guard let text = arguments.text("at") else { return nil }
    guard let moment = WallTime(timestamp: text) else {
      throw UsageError("--at \(text) is not a time", hint: "write it with its zone, such as 2026-01-31T12:00:00Z")
    }
    return moment
  }

  private static func restore(
    to target: RestoreTarget, _ options: RestoreOptions, _ arguments: Arguments, from read: () throws -> RestoreSource
  ) throws -> (messages: UInt64, state: NodeState, time: String) {
    let source = try read()
    if let name = options.copyName, name == source.name {
      throw BackupError(
        "the backup is of the cluster '\(name)'; give the copy another name, so that their nodes refuse each other")
    }
    let (restoration, settings) = try plan(from: source, options)
    if settings == nil {
      Console.show(warning: "the settings of the cluster are lost", hint: "give them as options at the first start")
    }
    var state = NodeState(
      node: NodeID(UInt64.random(in: 1...UInt64.max)), cluster: restoration.cluster, shardMap: restoration.newShards)
    state.settings = settings
    // Also if only edges had the rules: the first node of the new cluster can serve clients itself.
    if source.hadAccessControl { state.access = .onThisNode }
    state.hasCreatedShards = true
    state.clusterName = options.copyName ?? source.name

    let messages = try build(state, in: target.unfinished, with: restoration)
    try confirm(deleting: restoration.deletedMessages, Consent(arguments, cluster: source.name, in: target.path))
    try target.finish()
    FirstStartNotes.show(for: restoration)
    FirstStartNotes.showIdentity(of: target.path, copyName: options.copyName, from: source.name)
    return (messages, state, source.time)
  }

  private static func confirm(deleting count: UInt64, _ consent: Consent) throws {
    guard count > 0 else { return }
    Console.show(
      warning:
        "this deletes \(ValueText.counted(Int(clamping: count), "message")), which the new shards and rules do not keep",
      hint:
        "each shard gets a part of each size; to keep them, restore with fewer --shards or a higher --topic-retention")
    try consent.require { "Restore without these messages?" }
  }

  /// Without `--shards`, the shards stay as they are, and the new cluster makes the splits that were still planned.
  private static func plan(from source: RestoreSource, _ options: RestoreOptions) throws
    -> (Restoration, ClusterSettings?)
  {
    let old = source.shardMap.completed()
    var settings = source.settings ?? .unknown
    settings.level = max(settings.level, source.level)
    options.setRules(in: &settings)
    let restoration = try Restoration(
      source.shards, of: source.cluster, from: old, to: options.map(replacing: old), settings,
      replacesParent: options.copyName == nil, at: SystemClock.wall(),
      random: UInt64.random(in: 1..<1 << 48))
    restoration.addParent(to: &settings)
    restoration.holdsWebhooks = options.holdsWebhooks
    restoration.countDeletions(by: settings, replacing: source.settings ?? .unknown, at: SystemClock.wall())
    if options.count != nil || !settings.isSplitting(old) { settings.plannedMap = restoration.newShards }
    return (restoration, source.settings == nil ? nil : settings)
  }

  static func backup(in store: any BackupStore, named place: String) throws -> RestoreSource {
    guard let encoded = try store.read(BackupManifest.name) else {
      throw BackupError("\(place) has no backup, or one that was not completed; check the path")
    }
    let manifest = try BackupManifest(decoding: encoded)
    func read(_ part: BackupManifest.Part) throws -> Bytes { try store.read(part) }
    let shards = try manifest.shards.enumerated().map { index, shard in
      var parts = shard.messages[...]
      let (state, expiry) = (Bytes(joining: try shard.state.map(read)), Bytes(joining: try shard.expiry.map(read)))
      return try ShardBackup(ShardID(index), snapshot: state, expiry: expiry, start: shard.start) {
        try parts.popFirst().map(read)
      }
    }
    return RestoreSource(
      cluster: manifest.cluster, shards: shards, shardMap: manifest.shardMap, time: manifest.time,
      hadAccessControl: manifest.hadAccessControl,
      level: manifest.level, name: manifest.clusterName)
  }

  /// Creates the directory of a standalone node, which can also be the first broker of a cluster. Returns the number of
  /// messages.
  private static func build(_ state: NodeState, in path: String, with restoration: Restoration) throws -> UInt64 {
    let directory = try DataDirectory(path: path, in: LinuxFiles(), fresh: state, holder: "tidings restore")
    let disks = try state.shardMap.all.map { JournalDisk(directory: try directory.shard($0)) }
    return try restoration.write(to: disks, of: state.node)
  }
}
