import OutgoingHTTP
import Configuration
import Core
import Disks
import Glibc
import HTTP
import JSON
import ShardAPI
import Terminal

/// `tidings backup`: copies the state and the messages of all shards from a running cluster.
///
/// The command talks to the store, so brokers hold no credentials and never wait for it. Shards are not stopped at a
/// common moment: the restore moves cursors back that are ahead of their shard. All pages are of one map, so a split
/// makes the backup start over.
enum BackupCommand {
  static let description = CommandDescription(
    name: "tidings backup", synopsis: "[OPTION…] PLACE",
    summary: "Copy everything that a running cluster stores to a folder or to S3.",
    options: [
      OptionDescription(switch: "continuous", "keep running, and add what is new about once a second"),
      OptionDescription(
        "keep", "DURATION", default: "7d", "with --continuous: remove what is older, except for the newest base"),
      OptionDescription("metrics", "HOST:PORT", "with --continuous: serve /metrics for Prometheus at this address"),
      OptionDescription(switch: "force", "let a restored cluster take PLACE over, even if the old one is running"),
      OptionDescription(switch: "verify", "only check the backup in PLACE, and say which moments it can restore"),
      OptionDescription("give-back", "CLUSTER", "only return PLACE to the cluster with this ID, after a takeover"),
      OptionDescription(switch: "end", "only tell the cluster that its continuous backup was stopped on purpose"),
    ] + BackupOptions.options + NodeConnection.options, operands: 0...1,
    notes: [
      BackupOptions.note,
      "Each backup needs a PLACE of its own. A continuous backup goes on in its PLACE after a restart, and a second one "
        + "waits as a spare. With access control, you need the "
        + "permission 'backup' or 'admin'.",
    ],
    examples: [
      "tidings backup /mnt/backups/monday", "tidings backup s3://backups/tidings/monday --url https://tidings.example",
      "tidings backup --continuous --keep 14d s3://backups/tidings/live",
      "tidings backup --verify s3://backups/tidings/live",
    ])

  static func run(_ arguments: Arguments) throws -> Int32 {
    func given(_ names: [String]) -> [String] { names.filter { (arguments.text($0) ?? "off") != "off" } }
    let modes = given(["continuous", "verify", "give-back", "end"])
    guard modes.count <= 1 else { throw UsageError("give either --\(modes[0]) or --\(modes[1])") }
    if arguments.has("continuous") { return try ContinuousBackup.run(arguments) }
    if let option = given(["keep", "metrics"] + (modes.isEmpty ? [] : ["force"])).first {
      throw UsageError("--\(option) is only for a continuous backup", hint: "add --continuous")
    }
    if let cluster = arguments.text("give-back") { return try OwnerCommands.giveBack(arguments, to: cluster) }
    if arguments.has("force") { return try OwnerCommands.takeOver(arguments) }
    if arguments.has("end") { return try end(arguments) }
    return try arguments.has("verify") ? VerifyCommand.run(arguments) : copyOnce(arguments)
  }

  private static func end(_ arguments: Arguments) throws -> Int32 {
    guard arguments.operands.isEmpty else { throw UsageError("--end takes no PLACE", hint: "it changes no files") }
    let response = try NodeConnection.client(arguments).send(.delete, "/v1/cluster/backup")
    return Output.done(
      "the cluster no longer expects a continuous backup, until one reports again; no files were changed", arguments,
      json: response.body)
  }

  private static func copyOnce(_ arguments: Arguments) throws -> Int32 {
    let store = try BackupOptions.store(arguments)
    let timeout = try BackupOptions.timeout(arguments)
    let place = arguments.operands[0]
    let client = BackupOptions.client(of: try NodeConnection(arguments), timeout: timeout)
    try BackupOptions.requireUnused(store, named: place)
    guard try store.read(ContinuousBackup.markerName) == nil else {
      throw BackupError("\(place) has a continuous backup; add --continuous, or choose another place")
    }
    let backup = BackupWriter(from: client, to: store, timeout: timeout)
    do {
      let manifest = try backup.run()
      let count = manifest.shards.count
      return Output.result(
        "\(place): \(count) \(count == 1 ? "shard" : "shards") as of \(manifest.time), \(ByteSize.rounded(backup.bytes))\n",
        arguments
      ) {
        $0.member("shards", count)
        $0.member("time", manifest.time)
        $0.member("bytes", backup.bytes)
      }
    } catch {
      Console.show(problem: "no backup was made: \(error)", hint: (error as? ClientError).map(hint) ?? "")
      do throws(BackupError) { try backup.removeFiles() } catch {
        Console.printNotice("tidings: files of this attempt may remain in \(place): \(error)")
      }
      return ExitCode.failed
    }
  }

  private static func hint(for error: ClientError) -> String {
    switch error {
    case .rejected(let problem) where problem.status == 503: SurvivingDirectories.hint
    case .timedOut: SurvivingDirectories.hint
    default: error.hint ?? ""
    }
  }
}

/// One run of a backup. It has one part in memory at a time.
final class BackupWriter {
  /// The states that were copied may have topics whose messages are in another shard now.
  private struct ShardHasSplit: Error {}

  /// A restore has one part of each shard in memory, so parts are smaller if there are many shards.
  private static let partBytes = (each: 8 << 20, ofAllShards: 256 << 20)

  /// Begins the names of all parts, so that two runs cannot replace each other's files.
  private let id: String
  private(set) var bytes = 0
  private let client: HTTPClient
  private let store: any BackupStore
  private let timeout: TimeSpan
  private var cluster: (id: ClusterID, shardMap: ShardMap)?
  /// The highest of all pages, because an upgrade can be finished during the backup.
  private var level = FormatLevel.baseline
  private var pending: [Bytes] = []
  private var pendingBytes = 0
  private var written: [String] = []

  init(from client: HTTPClient, to store: any BackupStore, timeout: TimeSpan, prefix: String = "") {
    id = prefix + UInt64.random(in: 0...UInt64.max).hexadecimal.prefix(8)
    self.client = client
    self.store = store
    self.timeout = timeout
  }

  func run() throws -> BackupManifest {
    var manifest = try copy()
    manifest.clusterName = try client.clusterName()
    let encoded = manifest.encoded
    // If the answer is lost, the manifest may exist. It is then removed first, so that it never names a missing part.
    written.append(BackupManifest.name)
    try store.write(BackupManifest.name, encoded, checksum: BackupManifest.checksum(of: encoded))
    return manifest
  }

  /// Writes all parts, but not their manifest. Each attempt has more shards than the one before, which bounds their
  /// number.
  func copy() throws -> BackupManifest {
    while true {
      do { return try copyShards() } catch is ShardHasSplit {
        Console.printNotice("tidings: a shard has split; starting over")
        try rewind(to: (files: 0, bytes: 0))
      }
    }
  }

  private func rewind(to earlier: (files: Int, bytes: Int)) throws(BackupError) {
    pending = []
    pendingBytes = 0
    bytes = earlier.bytes
    try removeFiles(keeping: earlier.files)
  }

  private func copyShards() throws -> BackupManifest {
    var manifest = BackupManifest(level: level, time: WallTime(milliseconds: Int64(Glibc.time(nil)) * 1000).timestamp)
    var ends: [Offset] = []
    // All states come first, so that they are close in time. Each decides where the messages of its shard end.
    while manifest.shards.count < (cluster?.shardMap.count ?? 1) {
      let (shard, end) = try retrying(for: timeout) { try copyState(of: manifest.shards.count) }
      manifest.shards.append(shard)
      ends.append(end)
    }
    for index in ends.indices { try copyMessages(of: index, upTo: ends[index], &manifest.shards[index]) }
    manifest.hadAccessControl = try retrying(for: timeout, client.hasAccessControl)
    if let cluster { (manifest.cluster, manifest.shardMap) = cluster }
    manifest.level = level
    return manifest
  }

  /// Removes the files, newest first, except for the first `count`.
  func removeFiles(keeping count: Int = 0) throws(BackupError) {
    while written.count > count { try store.remove(written.removeLast()) }
  }

  /// Only the leader that has begun a state can continue it, so after an error it starts again.
  private func copyState(of index: Int) throws -> (BackupManifest.Shard, end: Offset) {
    let before = (files: written.count, bytes: bytes)
    var shard = BackupManifest.Shard()
    var end = Offset.zero
    var position = 0
    do {
      while true {
        let page = try read("shard=\(index)&offset=\(end)&state=\(position)")
        end = page.end
        position += page.content.count
        shard.start = min(page.start, end)
        try add(page.content, isLast: !page.hasMore, to: &shard.state, "\(index)-state")
        if !page.hasMore { return (shard, end) }
      }
    } catch let error as ClientError {
      try rewind(to: before)
      throw error
    }
  }

  private func copyMessages(of index: Int, upTo end: Offset, _ shard: inout BackupManifest.Shard) throws {
    var offset = shard.start
    while offset < end {
      let page = try retrying(for: timeout) {
        let page = try read("shard=\(index)&offset=\(offset)")
        // While a shard has no leader, a replica that is behind can answer.
        guard page.end > offset else { throw ClientError.timedOut(waitingFor: "the messages of shard \(index)") }
        return page
      }
      offset = page.end
      try add(page.content, isLast: offset >= end, to: &shard.messages, "\(index)-messages")
    }
    // Messages that have expired meanwhile are missing, although the state knows of them.
    let page = try retrying(for: timeout) { try read("shard=\(index)&expiry=1") }
    try add(page.content, isLast: true, to: &shard.expiry, "\(index)-expiry")
  }

  private func read(_ query: String) throws -> BackupPage {
    let known = cluster?.shardMap.count ?? 1
    let response = try client.perform(ClientRequest(.get, "/v1/backup?\(query)&shards=\(known)"))
    // This error lets the shard's state start again.
    guard response.status != 409 else {
      throw ClientError.timedOut(waitingFor: "another backup to finish, or for a shard to keep its leader")
    }
    guard response.isSuccess else { throw ClientError.rejected(ResponseProblem(response)) }
    guard response.contentType == "application/octet-stream", let page = try? BackupPage(decoding: response.body)
    else { throw ClientError.malformedResponse("it is not a page of a backup") }
    do throws(FormatLevelError) { try page.level.requireSupport() } catch { throw BackupError("the cluster \(error)") }
    level = max(level, page.level)
    if cluster == nil { cluster = (page.cluster, page.shardMap) }
    guard cluster?.id == page.cluster else { throw BackupError("nodes of two clusters answer at \(client.server)") }
    guard page.shardMap.count > (cluster?.shardMap.count ?? 1) else { return page }
    cluster?.shardMap = page.shardMap
    throw ShardHasSplit()
  }

  private func add(_ content: Bytes, isLast: Bool, to parts: inout [BackupManifest.Part], _ kind: String)
    throws(BackupError)
  {
    pending.append(content)
    pendingBytes += content.count
    let limit = min(BackupWriter.partBytes.each, BackupWriter.partBytes.ofAllShards / (cluster?.shardMap.count ?? 1))
    guard isLast || pendingBytes >= limit else { return }
    let joined = Bytes(joining: pending)
    pending = []
    pendingBytes = 0
    guard !joined.isEmpty else { return }
    parts.append(try write(joined, named: "\(id)-\(kind)-\(parts.count)"))
  }

  private func write(_ content: Bytes, named name: String) throws(BackupError) -> BackupManifest.Part {
    let part = BackupManifest.Part(name: name, checksum: BackupManifest.checksum(of: content))
    written.append(name)
    try store.write(name, content, checksum: part.checksum)
    bytes += content.count
    return part
  }
}

extension HTTPClient {
  func hasAccessControl() throws -> Bool {
    guard let isEnforced = try send(.get, "/v1/access").document()["enforced"]?.boolean else {
      throw ClientError.malformedResponse("it does not say whether the node has access control")
    }
    return isEnforced
  }
}
