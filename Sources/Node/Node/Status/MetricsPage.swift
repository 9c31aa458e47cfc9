internal import Configuration
internal import Core
internal import Edge
internal import EdgeKit
internal import FeatureKit
internal import Gossip
internal import Hosting
internal import Links
internal import Placement
internal import Raft
internal import Replica
internal import Routing
internal import ShardAPI
internal import Wire

/// `GET /metrics`: all counters of the node, in Prometheus' names and units.
struct MetricsPage {
  let plan: NodePlan
  let reports: [LoopReport]
  let health: ClusterHealth
  let differences: Int
  let now: Instant
  let time: WallTime

  func render() -> Bytes {
    var writer = MetricsWriter()
    writer.write(
      .gauge("tidings_build_info", "The version of the node; always 1."), 1,
      ["version": plan.edge.version, "node": plan.configuration.name])
    writer.write(
      .gauge(
        "tidings_cluster_info", "The name and the ID of the node's cluster, each empty if there is none; always 1."), 1,
      ["name": plan.configuration.clusterName ?? "", "id": plan.hasCluster ? plan.cluster.description : ""])
    writer.write(
      .gauge("tidings_uptime_seconds", "Time since the node started."), Double((now - plan.started).nanoseconds) / 1e9)
    writer.write(
      .gauge("tidings_settings_version", "The version of the cluster's settings that this node uses."),
      Int(plan.settings.current.version))
    writer.write(
      .gauge("tidings_format_level", "The format level of the cluster."), Int(plan.settings.current.level.number))
    writer.write(
      .gauge("tidings_format_level_supported", "The newest format level that this program supports."),
      Int(plan.configuration.levels.upperBound.number))
    writer.write(
      .gauge(
        "tidings_cluster_differences", "Configuration differences between nodes; 'tidings status' lists them."),
      differences)
    writer.write(
      .gauge("tidings_cluster_healthy", "1 while this node's status says healthy."), health.state == .healthy ? 1 : 0)
    writer.write(
      .gauge("tidings_cluster_refusing_shards", "Shards that accept no publishes, as this node's status says."),
      plan.hasCluster ? health.refusingPublishes : plan.shardCount)
    BackupStatus(record: plan.settings.current.backup, now: time).writeMetrics(to: &writer)
    connections(&writer)
    encryption(&writer)
    traffic(&writer)
    latency(&writer)
    readers(&writer)
    plugins(&writer)
    refusedAccounts(&writer)
    shards(&writer)
    load(&writer)
    disk(&writer)
    loops(&writer)
    cluster(&writer)
    return writer.finish()
  }

  private func sum(_ value: (LoopReport) -> Int) -> Int { reports.reduce(0) { $0 + value($1) } }

  /// All event loops have the same ones.
  private var transports: EnumeratedSequence<[TransportReport]> { (reports.first?.edge.transports ?? []).enumerated() }

  private func connections(_ writer: inout MetricsWriter) {
    for (index, transport) in transports {
      writer.write(
        .gauge("tidings_connections", "Open connections by transport; http: between requests."),
        sum { $0.edge.transports[index].connections }, ["transport": transport.name])
    }
    writer.write(
      .gauge("tidings_connections_limit", "--max-connections, or what the limit of open files leaves for clients."),
      plan.connectionLimit)
    if let count = plan.machine.openDescriptors() {
      writer.write(.gauge("tidings_open_files", "Open files and sockets."), count)
    }
    writer.write(
      .gauge("tidings_open_files_limit", "The limit of open files and sockets."), plan.machine.descriptorLimit())
    writer.write(
      .counter("tidings_connections_accepted_total", "Connections accepted."), sum { $0.edge.counters.accepted })
    writer.write(
      .counter(
        "tidings_connections_refused_total",
        "Connections refused because of --max-connections or missing file descriptors."),
      sum { $0.edge.counters.refused + $0.loop.rejected })
    writer.write(
      .counter("tidings_accept_pauses_total", "Times that accepting paused because no file descriptor was left."),
      sum { $0.loop.acceptPauses })
    writer.write(
      .counter("tidings_sign_ins_refused_total", "Wrong passwords, and tokens that are not valid."),
      sum { $0.edge.counters.signInsRefused })
    writer.write(
      .counter("tidings_requests_forbidden_total", "Requests that no access rule allows."),
      sum { $0.edge.counters.requestsRefused })
    writer.write(.counter("tidings_http_requests_total", "Complete HTTP requests."), sum { $0.edge.counters.requests })
    writer.write(
      .counter("tidings_protocol_errors_total", "Clients that violated HTTP, WebSocket or MQTT."),
      sum { $0.edge.counters.protocolErrors })
  }

  private func encryption(_ writer: inout MetricsWriter) {
    guard let certificates = plan.certificates else { return }
    for end in ClientCounts.Handshake.allCases {
      writer.write(
        .counter("tidings_tls_handshakes_total", "TLS handshakes; resumed: the client continued an earlier session."),
        plan.clientCounts.handshakes(end), ["result": end.rawValue])
    }
    // A series must not appear twice. Of several certificates with the same names, the one that expires first counts.
    var seen: Set<[String]> = []
    for certificate in certificates.summaries.sorted(by: { $0.expiresAt < $1.expiresAt })
    where seen.insert(certificate.names).inserted {
      writer.write(
        .gauge("tidings_certificate_expiry_timestamp_seconds", "When the certificate expires, in seconds since 1970."),
        Int(certificate.expiresAt.milliseconds / 1000), ["names": certificate.names.joined(separator: ",")])
    }
  }

  private func traffic(_ writer: inout MetricsWriter) {
    writer.write(
      .counter("tidings_published_total", "Messages that were committed."), sum { $0.edge.counters.published })
    writer.write(
      .counter("tidings_publish_errors_total", "Publishes that were refused."), sum { $0.edge.counters.publishErrors })
    for (index, transport) in transports {
      writer.write(
        .counter("tidings_delivered_total", "Messages delivered to subscribers, live or catching up; http: polls."),
        sum { $0.edge.transports[index].delivered }, ["transport": transport.name])
    }
    writer.write(.counter("tidings_sent_bytes_total", "Bytes sent to clients."), sum { $0.edge.bytesSent })
    writer.write(
      .counter("tidings_subscriber_writes_total", "System calls that wrote to subscribers."), sum { $0.edge.writes })
    writer.write(
      .counter("tidings_messages_encoded_total", "Messages encoded; once per format for all subscribers."),
      sum { $0.edge.renderings })
  }

  private func latency(_ writer: inout MetricsWriter) {
    for (index, transport) in transports where transport.hasSubscribers {
      var merged = LatencyHistogram()
      for report in reports { merged.merge(report.edge.transports[index].latency) }
      writer.write(
        .histogram(
          "tidings_delivery_latency_seconds",
          "Time from when the shard's leader accepted a message until it was written to a socket."),
        millisecondBounds: merged.bounds, counts: merged.counts, sum: Double(merged.sum) / 1000,
        ["transport": transport.name])
    }
  }

  private func readers(_ writer: inout MetricsWriter) {
    writer.write(
      .gauge("tidings_subscribers_behind", "Subscribers that are catching up."), sum { $0.edge.clients.behind })
    writer.write(
      .counter(
        "tidings_subscribers_fell_behind_total", "Times that a subscriber fell behind and continued from its cursor."),
      sum { $0.edge.counters.fellBehind })
    writer.write(
      .counter("tidings_unstored_published_total", "Unstored messages that clients have published."),
      sum { $0.edge.counters.unstored })
    writer.write(
      .counter(
        "tidings_unstored_dropped_total",
        "Unstored messages that a subscriber did not receive because it or its link was behind."),
      sum { $0.edge.counters.unstoredDropped + $0.unstoredDropped })
    writer.write(
      .counter(
        "tidings_write_timeouts_total",
        "Clients disconnected because they accepted no data for --write-timeout, or exceeded --user-memory."),
      sum { $0.edge.counters.writeTimeouts })
    writer.write(.counter("tidings_gaps_total", "Gaps reported to subscribers."), sum { $0.edge.counters.gaps })
    writer.write(.counter("tidings_shard_reads_total", "Reads sent to shards."), sum { $0.edge.counters.reads })
    writer.write(
      .counter("tidings_shared_reads_total", "Reads answered by the same read of another subscriber."),
      sum { $0.edge.counters.sharedReads })
    writer.write(
      .counter("tidings_cache_reads_total", "Reads answered from recent messages in memory."),
      sum { $0.edge.counters.cacheReads })
    writer.write(
      .gauge("tidings_connection_queued_bytes", "Bytes queued for single connections."),
      sum { $0.edge.clients.queuedBytes })
    writer.write(
      .gauge("tidings_audience_queued_bytes", "Bytes queued for groups of subscribers."),
      sum { $0.edge.clients.streamBytes })
    writer.write(
      .gauge("tidings_cache_bytes", "Recent messages kept in memory for subscribers that reconnect."),
      sum { $0.edge.cacheBytes })
    writer.write(
      .gauge("tidings_audiences", "Groups of subscribers with the same filters and format."), sum { $0.edge.audiences })
    writer.write(.gauge("tidings_filters", "Filters registered with shards."), sum { $0.edge.filters })
  }

  private func plugins(_ writer: inout MetricsWriter) {
    for (index, counter) in (reports.first?.edge.plugins.counters ?? []).enumerated() {
      let labels: MetricsWriter.Labels = counter.label.map { [$0.name: $0.value] } ?? [:]
      let metric = (counter.name.hasSuffix("_total") ? Metric.counter : Metric.gauge)(counter.name, counter.help)
      writer.write(metric, sum { $0.edge.plugins.counters[index].value }, labels)
    }
    for (index, list) in (reports.first?.edge.plugins.lists ?? []).enumerated() {
      let subjects = Set(reports.flatMap { $0.edge.plugins.lists[index].subjects }).sorted()
      for subject in subjects { writer.write(.gauge(list.name, list.help), 1, [list.label: subject]) }
      if subjects.isEmpty { writer.write(.gauge(list.name, list.help), 0, [list.label: ""]) }
    }
  }

  private func refusedAccounts(_ writer: inout MetricsWriter) {
    let refused = RefusedAccounts.recent(in: reports.map(\.edge.refusedAccounts), at: now)
    let metric = Metric.gauge(
      "tidings_account_refusals",
      "How often a limit has refused or throttled an account, until ten minutes have passed without that.")
    for entry in refused {
      writer.write(metric, entry.count, ["limit": entry.limit.rawValue, "account": entry.account])
    }
    for limit in LimitKind.allCases where !refused.contains(where: { $0.limit == limit }) {
      writer.write(metric, 0, ["limit": limit.rawValue, "account": ""])
    }
  }

  private func shards(_ writer: inout MetricsWriter) {
    let all = reports.flatMap(\.shards).sorted { $0.shard < $1.shard }
    func each(_ metric: Metric, _ value: (ReplicaStatus) -> Int) {
      for shard in all { writer.write(metric, value(shard), ["shard": shard.shard.description]) }
    }
    each(.gauge("tidings_journal_first_offset", "Offset of the oldest stored message.")) { Int($0.first.value) }
    each(.gauge("tidings_journal_committed_offset", "Offset of the newest committed message.")) {
      Int($0.committed.value)
    }
    each(.gauge("tidings_journal_bytes", "Size of the shard's log on disk.")) { $0.bytes }
    each(.gauge("tidings_journal_pending_bytes", "Bytes that are not committed yet, or not on this broker's disk.")) {
      $0.pendingBytes
    }
    each(.gauge("tidings_shard_topics", "Topics in the shard.")) { $0.topics }
    each(.gauge("tidings_shard_topic_memory_bytes", "Memory of the shard's topics and current values.")) {
      $0.topicMemory
    }
    each(.gauge("tidings_shard_topic_memory_limit_bytes", "The limit for that memory, from the smallest broker.")) {
      $0.topicMemoryLimit.bytes
    }
    each(.gauge("tidings_shard_retained_values", "Topics with a current value.")) { $0.retainedValues }
    for gauge in shardFeatures.flatMap({ $0.gauges }) { each(.gauge(gauge.name, gauge.help)) { $0.gauges[gauge] ?? 0 } }
    each(
      .gauge(
        "tidings_shard_healthy",
        "On the leader: 1 while the shard accepts publishes. On other brokers: 1 while the replica is undamaged.")
    ) { $0.condition == .ok || ($0.isServing && $0.isWorking) ? 1 : 0 }
    each(.gauge("tidings_shard_damaged", "1 while a file of the replica is damaged, and its repair has not begun.")) {
      $0.isDamaged ? 1 : 0
    }
    each(
      .gauge(
        "tidings_shard_check_age_seconds", "Time since all files of the replica were checked, or since it was opened.")
    ) {
      (now - $0.checkedAt).milliseconds / 1000
    }
    each(
      .gauge(
        "tidings_shard_diverged", "1 while the replica has messages that the leader has lost, and does not take part.")
    ) { status in
      if case .diverged = status.condition { 1 } else { 0 }
    }
    each(.gauge("tidings_shard_leads", "1 on the shard's leader.")) { $0.isServing ? 1 : 0 }
    each(
      .gauge(
        "tidings_shard_under_replicated", "On the leader: 1 while a replica does not respond or is being repaired.")
    ) {
      $0.lacksReplica(of: plan.replicas, on: plan.node) ? 1 : 0
    }
    each(.counter("tidings_shard_elections_total", "Elections that this replica has begun.")) {
      Int($0.raft.counters.campaigns)
    }
    each(.counter("tidings_journal_disk_reads_total", "Disk reads.")) { Int($0.counters.diskReads) }
    each(.counter("tidings_journal_joined_reads_total", "Reads that shared a disk read in progress.")) {
      Int($0.counters.joinedReads)
    }
    each(.counter("tidings_journal_read_bytes_total", "Bytes read from the log and its index for readers.")) {
      Int($0.counters.readBytes)
    }
    each(.counter("tidings_journal_returned_bytes_total", "Bytes of the messages that reads have returned.")) {
      Int($0.counters.returnedBytes)
    }
    each(.counter("tidings_journal_dropped_reads_total", "Reads that waited too long for the disk.")) {
      Int($0.counters.droppedReads)
    }
    each(.gauge("tidings_journal_read_wait_seconds", "How long the oldest read of a reader has waited for the disk.")) {
      Int($0.readerWait.milliseconds / 1000)
    }
    each(.gauge("tidings_journal_unindexed_bytes", "Bytes of the log that have no index by topic.")) {
      $0.unindexedBytes
    }
    each(.counter("tidings_publish_duplicates_total", "Publishes whose key had already been used.")) {
      Int($0.counters.duplicates)
    }
    each(
      .counter(
        "tidings_unstored_misrouted_total",
        "Unstored messages that reached this broker when it no longer led the shard.")
    ) {
      Int($0.counters.unstoredDiscarded)
    }
    each(
      .counter(
        "tidings_journal_erased_bytes_total", "Disk space that deleted messages have used, and that was released.")
    ) {
      Int($0.counters.erasedBytes)
    }
    each(.counter("tidings_snapshots_total", "Snapshots that were written.")) { Int($0.counters.snapshots) }
  }

  private func load(_ writer: inout MetricsWriter) {
    let busy = reports.compactMap(\.load?.busyShard)
    for shard in reports.flatMap(\.shards).map(\.shard).sorted() {
      writer.write(
        .gauge(
          "tidings_shard_busy",
          "On the leader: 1 while the shard causes most of the messages on a nearly saturated event loop."),
        busy.count { $0.shard == shard }, ["shard": shard.description])
    }
    // Clients choose the prefixes, so only busy shards show them.
    for each in busy {
      for (prefix, percent) in each.prefixes {
        writer.write(
          .gauge("tidings_shard_prefix_ratio", "The share of a busy shard's messages that its busiest prefixes have."),
          Double(percent) / 100, ["shard": each.shard.description, "prefix": prefix])
      }
    }
  }

  private func disk(_ writer: inout MetricsWriter) {
    guard let disk = plan.disk else { return }
    let health = plan.sharedState.health.reported
    writer.write(
      .gauge("tidings_disk_working", "0 while the disk hangs, or its reads or writes fail."),
      health.disk == .works ? 1 : 0)
    writer.write(
      .gauge(
        "tidings_disk_sync_seconds",
        "Time to write and sync one sector: the shortest of the last four tries, one per second."),
      Double(health.syncTimes?.shortest.nanoseconds ?? 0) / 1e9)
    writer.write(.gauge("tidings_disk_free_bytes", "Disk space that messages can use."), disk.freeBytes)
    writer.write(
      .gauge("tidings_disk_full_in_seconds", "Time until the disk is full despite the retention; +Inf beyond a week."),
      disk.secondsUntilFull.map { Double($0) } ?? .infinity)
  }

  private func loops(_ writer: inout MetricsWriter) {
    for report in reports {
      writer.write(
        .counter("tidings_event_loop_turns_total", "Iterations of an event loop."), Int(report.loop.turns),
        ["loop": String(report.index)])
    }
    for report in reports {
      writer.write(
        .counter("tidings_event_loop_busy_seconds_total", "Time that an event loop was busy."),
        Double(report.loop.busyTime.nanoseconds) / 1e9, ["loop": String(report.index)])
    }
    for report in reports {
      writer.write(
        .histogram(
          "tidings_event_loop_turn_seconds",
          "Duration of one iteration of an event loop, which delays its clients by that long."),
        millisecondBounds: report.turnTimes.bounds, counts: report.turnTimes.counts,
        sum: Double(report.loop.busyTime.nanoseconds) / 1e9, ["loop": String(report.index)])
    }
    writer.write(
      .gauge("tidings_resident_memory_bytes", "The size of the process in memory."), plan.machine.residentBytes())
  }

  private func cluster(_ writer: inout MetricsWriter) {
    writer.write(
      .gauge(
        "tidings_reader_wait_seconds", "How long the oldest unanswered read of a client has been waiting."),
      Int((reports.map(\.readerWait).max() ?? .zero).milliseconds / 1000))
    guard let report = reports.compactMap(\.clusterPort).first else { return }
    func ofLinks(_ value: (LinksReport) -> Int) -> Int { reports.compactMap(\.links).map(value).reduce(0, +) }
    func sum(_ value: (RouterCounters) -> UInt64) -> Int { Int(reports.reduce(0) { $0 + value($1.routing) }) }
    writer.write(
      .counter(
        "tidings_publishes_resent_total",
        "Batches sent again with the same keys, because a leader changed or a link broke."),
      sum(\.resent))
    writer.write(
      .counter("tidings_leader_moves_total", "Leader changes that this node has noticed."), sum(\.leaderChanges))
    writer.write(
      .counter("tidings_broker_request_timeouts_total", "Requests that no broker answered in time."), sum(\.timedOut))
    writer.write(
      .gauge("tidings_peers_alive", "Other nodes that are alive, according to gossip."), report.membersAlive)
    writer.write(
      .gauge("tidings_unreachable_brokers", "Brokers that are alive, but to which this node has no link."),
      report.unreachable.count)
    writer.write(.gauge("tidings_links", "Open links to other nodes, in both directions."), ofLinks(\.linkCount))
    writer.write(
      .counter("tidings_link_overflows_total", "Messages that found their link full. Publishers are slowed down then."),
      ofLinks(\.counters.overflows))
    writer.write(.gauge("tidings_link_queued_bytes", "Bytes queued for other nodes."), ofLinks(\.queuedBytes))
    writer.write(
      .gauge("tidings_remote_event_loops", "Event loops of other nodes that use this node's shards."),
      ofLinks(\.remoteLoops))
    writer.write(
      .counter("tidings_link_reconnects_total", "Links that were opened again."), ofLinks(\.counters.reconnects))
    for (direction, messages) in [
      ("in", ofLinks(\.counters.messagesReceived)), ("out", ofLinks(\.counters.messagesSent)),
    ] {
      writer.write(
        .counter("tidings_link_messages_total", "Messages from and to other nodes."), messages, ["direction": direction]
      )
    }
    for (direction, bytes) in [("in", ofLinks(\.counters.bytesReceived)), ("out", ofLinks(\.counters.bytesSent))] {
      writer.write(.counter("tidings_link_bytes_total", "Encrypted bytes on links."), bytes, ["direction": direction])
    }
    writer.write(
      .counter(
        "tidings_link_refusals_total",
        "Refused links: another secret or cluster, removed node, silent, forged or unreadable."),
      ofLinks { refusals($0.counters) })
    writer.write(
      .counter("tidings_gossip_packets_refused_total", "Gossip packets that could not be decrypted or decoded."),
      report.packets.malformed + report.packets.unknownKey + report.packets.forged + report.gossip.refused)
    writer.write(
      .counter("tidings_gossip_probes_failed_total", "Probes without an answer."), report.gossip.probesFailed)
  }

  private func refusals(_ links: LinkCounters) -> Int {
    links.handshakesRefused + links.unidentifiedDropped + links.invalidFrames
      + NodeDisconnect.Reason.allCases.reduce(0) { $0 + Int(links.wire[$1]) }
  }
}
