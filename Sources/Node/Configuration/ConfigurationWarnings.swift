import Access
import Core
import EdgeKit

/// Finds settings that are valid but risky on this machine.
struct ConfigurationWarnings {
  let reading: ConfigurationResult
  let machine: MachineFacts

  private var configuration: NodeConfiguration { reading.configuration }
  private var isBroker: Bool { configuration.role != .edge }

  /// Many proxies close a connection on which no data was sent for this long.
  static let commonProxyTimeout = TimeSpan.seconds(60)
  /// With a lower limit of open files, a node soon has no connections left, whatever `--max-connections` is.
  static let recommendedOpenFiles = 16_384
  /// The smallest buffers do not shrink with the memory.
  static let smallestMemory = 512 << 20
  /// What a shard can use on disk in addition to its `--retention`, in bytes.
  static let shardOverhead = 200.0 * 1_048_576

  var all: [UsageError] {
    access + accountLimits + certificates + cluster + disk + limits + unused
      + configuration.notices.map { UsageError($0) }
  }

  private var access: [UsageError] {
    var found: [UsageError] = []
    for (option, endpoint) in configuration.publicListeners where configuration.isAuthenticationExplicit {
      found.append(
        UsageError(
          "\(option) \(endpoint) gives full access to everyone who can reach it",
          hint: "restrict access with a firewall or a proxy, or listen on a private address"))
    }
    if let setting = reading.settings.first(where: { $0.option == "origins" }),
      setting.written?.split(separator: ",").contains("*") == true
    {
      found.append(
        UsageError(
          "--origins * lets any website use this node through the browser of a user who can reach it",
          hint: "list the origins of your pages: https://app.example.com"))
    }
    let files = configuration.access
    if files.rules != nil, !files.hasUsers, configuration.clientAuthorityFile == nil {
      found.append(
        UsageError(
          "no client can sign in, so only rules for 'anyone' apply",
          hint: "add --password-file, --jwt-secret-file, --jwt-keys, --access-url or --client-ca"))
    }
    for (option, value) in [("jwt-issuer", files.issuer), ("jwt-audience", files.audience)]
    where value != nil && files.tokenSecret == nil && files.tokenKeys.isEmpty {
      found.append(
        UsageError("--\(option) has no effect: the node accepts no tokens", hint: "add --jwt-secret-file or --jwt-keys")
      )
    }
    if configuration.diagnostics, !configuration.publicListeners.isEmpty {
      found.append(
        UsageError(
          "--diagnostics adds /v1/echo on addresses that other machines can reach",
          hint: "use this option only for tests"))
    }
    return found
  }

  private var accountLimits: [UsageError] {
    let settings = configuration.settings
    let ofRules = machine.accessPolicy.map { $0.missingLimits(under: settings) + $0.ineffectiveLimits } ?? []
    var found = ofRules.map { UsageError($0.problem, hint: $0.hint) }
    for rule in settings.rules {
      let limits = settings.limits(of: rule)
      guard let own = limits.bytesPerUser, let size = limits.bytes, own >= size else { continue }
      found.append(
        UsageError(
          "--topic-retention: \(ByteSize.text(own))/user for \(rule.filter) is never reached, because the rule keeps only"
            + " \(ByteSize.text(size)) of all users together",
          hint: "divide the size by the number of users that you expect"))
    }
    return found
  }

  private var certificates: [UsageError] {
    var found = machine.exposedKeys.map {
      UsageError("all users of this machine can read the secret file \($0)", hint: "chmod 640 \($0)")
    }
    if case .success(let summaries) = machine.certificates {
      let problems = summaries.compactMap { $0.problem(at: machine.now) }
      found += problems.map { UsageError($0, hint: "renew it; a running node loads the new file by itself") }
    }
    for option in ["certificate", "client-ca"] where !configuration.usesTLS && reading.isSet(option) {
      let flags = listenerProtocols.map { "--" + $0.tlsOption }.joined(separator: " or ")
      found.append(UsageError("--\(option) has no effect: the node does not listen for TLS", hint: "add \(flags)"))
    }
    if !configuration.isClustered, reading.isSet("cluster-certificate") {
      found.append(
        UsageError(
          "--cluster-certificate has no effect: the node is not part of a cluster", hint: "add --cluster or --join"))
    }
    return found
  }

  private var cluster: [UsageError] {
    guard configuration.isClustered else { return [] }
    var found: [UsageError] = []
    // Beyond loopback, a missing secret is a mistake, not a warning.
    if configuration.clusterSecretFile == nil, configuration.clusterEndpoint.isLoopback {
      found.append(
        UsageError(
          "this cluster has no secret: every program on this machine can join it",
          hint: "create one with 'head -c 32 /dev/urandom | base64 >cluster.secret'"
            + " and start every node with --cluster-secret-file cluster.secret"))
    }
    if machine.secretIsReadableByOthers, let file = configuration.clusterSecretFile {
      found.append(UsageError("other users can read --cluster-secret-file \(file)", hint: "chmod 600 \(file)"))
    }
    guard isBroker else { return found }
    let brokers = configuration.expectedBrokers
    if brokers > 1, !configuration.needsInit, !configuration.clusterEndpoint.isLoopback {
      found.append(
        UsageError(
          "if all brokers start without their volumes, they create a new, empty cluster",
          hint: "add --bootstrap manual; only a new cluster then needs 'tidings init --data DIR', once"))
    }
    if brokers > 1, brokers < configuration.settings.replicas {
      found.append(
        UsageError(
          "--bootstrap-expect \(brokers) forms a cluster with fewer brokers than --replicas \(configuration.settings.replicas)",
          hint: "use --bootstrap-expect \(configuration.settings.replicas) or more, or --replicas \(brokers)"))
    }
    if configuration.settings.replicas % 2 == 0 {
      found.append(
        UsageError(
          "--replicas \(configuration.settings.replicas) tolerates no more failed brokers than --replicas \(configuration.settings.replicas - 1)",
          hint: "use an odd number"))
    }
    return found
  }

  private var disk: [UsageError] {
    guard isBroker else { return [] }
    var found: [UsageError] = []
    let folder = configuration.dataDirectory
    if !configuration.settings.waitsForDisk {
      found.append(
        UsageError(
          "--durability memory loses acknowledged messages when the machine loses power",
          hint: "leave it out unless you can afford to lose them"))
    }
    guard let bytes = configuration.settings.retention.bytes else {
      found.append(
        UsageError(
          "--retention has no size: the log grows until its messages reach the maximum age or the disk is full",
          hint: "add a size: --retention \(Setting.retention.text(in: configuration.settings)),1GiB"))
      return found
    }
    let sizes = [bytes] + configuration.settings.rules.map { $0.limits.bytes ?? bytes }
    let overhead = Double(configuration.shardMap.count) * ConfigurationWarnings.shardOverhead
    let whole = Int(min(9e18, sizes.reduce(overhead) { $0 + Double($1) }))
    if let free = machine.freeBytes, whole > free {
      found.append(
        UsageError(
          "the messages can use up to \(ByteSize.rounded(whole)), but the disk of \(folder)"
            + " has only \(ByteSize.rounded(free)) free",
          hint: "reduce --retention, or use a larger disk"))
    }
    return found
  }

  private var limits: [UsageError] {
    var found: [UsageError] = []
    let availableFiles = DescriptorBudget.connections(
      within: machine.openFiles, configuration, shards: configuration.shardMap.count, peers: 0)
    let asksForMore = reading.isSet("max-connections") && availableFiles < configuration.maximumConnections
    if asksForMore || machine.openFiles < ConfigurationWarnings.recommendedOpenFiles {
      found.append(
        UsageError(
          "the limit of open files, \(machine.openFiles), allows about \(availableFiles) connections;"
            + " --max-connections is \(configuration.maximumConnections)",
          hint: "raise the hard limit: LimitNOFILE= in systemd, --ulimit nofile= in Docker, ulimit -Hn in a shell"))
    }
    if configuration.memoryBytes < ConfigurationWarnings.smallestMemory {
      found.append(
        UsageError(
          "the node has \(ByteSize.rounded(configuration.memoryBytes)) of memory, but its buffers can take more under load",
          hint: "give it at least \(ByteSize.rounded(ConfigurationWarnings.smallestMemory))"))
    }
    if configuration.loopCount > machine.processors {
      found.append(
        UsageError(
          "--event-loops \(configuration.loopCount) is more than the \(machine.processors) processors that the node can use",
          hint: "leave it out"))
    }
    if configuration.heartbeat >= ConfigurationWarnings.commonProxyTimeout {
      found.append(
        UsageError(
          "--heartbeat \(configuration.heartbeat.text) is too long for many proxies: they close connections that are idle for that long",
          hint: "use less than 60s, or increase the proxies' timeouts"))
    }
    return found
  }

  /// Options that have no effect on this kind of node.
  private var unused: [UsageError] {
    func unused(_ options: [String], _ reason: String) -> UsageError? {
      let written = options.filter(reading.isSet).map { "--\($0)" }
      return written.isEmpty
        ? nil
        : UsageError("\(written.joined(separator: ", ")) \(written.count == 1 ? "has" : "have") no effect: \(reason)")
    }
    var found: [UsageError?] = []
    if !configuration.isClustered {
      found.append(
        unused(
          ["advertise", "replicas", "replace-after", "rack", "cluster-secret-file"],
          "the node is standalone; for a cluster, use --join, --role or --bootstrap-expect"))
    }
    if configuration.role == .edge {
      found.append(unused(["data", "shards", "bootstrap", "bootstrap-expect", "rack"], "an edge stores no data"))
      found.append(
        unused(Setting.allCases.map(\.rawValue), "an edge learns the settings from its cluster; see 'tidings settings'")
      )
    }
    return found.compactMap { $0 }
  }
}
