internal import Access
internal import Broker
internal import Configuration
internal import Core
internal import Edge
internal import EdgeKit
internal import Hosting
internal import Logging
internal import Placement
internal import Raft
internal import Replica
internal import Shard
internal import ShardAPI
internal import Wire

/// The reports of an event loop, and the pages that combine the reports of all event loops.
extension NodeLoop {
  func report(withGauges: Bool) -> LoopReport {
    let usedMap = self.edge.shardMap.count < shardMap.count ? self.edge.shardMap : shardMap
    let edge = edge.report()
    let publishing = evidence.report(
      at: loop.now, stalled: routing.shards(stalledFor: PublishingEvidence.timeout, at: loop.now),
      accepting: routing.shards(acceptingWithin: PublishingEvidence.validityOfPublish, at: loop.now))
    return LoopReport(
      index: index, edge: edge, shards: broker?.statuses(withGauges: withGauges) ?? [], loop: loop.counters,
      rates: rateMeter.rates, latencies: latencyWindow.recent(of: edge.transports.map(\.latency)),
      routing: routing.counters, readerWait: routing.readerWait(at: loop.now),
      clusterPort: clusterService?.peers.portReport, links: edgeLinks?.report,
      unstoredDropped: stallGuards.reduce(unstoredDropped) { $0 + $1.unstoredDropped }, load: load,
      mapVersion: usedMap.version, publishing: publishing, turnTimes: loop.turnTimes)
  }

  /// Calls `then` when all event loops have sent their reports.
  private func collectReports(withGauges: Bool = false, then: @escaping ([LoopReport]) -> Void) {
    let ticket = pendingReports.add(([], then), on: index)
    for loopIndex in 0..<plan.loopCount { send(.requestReport(ticket, withGauges: withGauges), to: loopIndex) }
  }

  func receive(_ report: LoopReport, for ticket: ResponseTicket) {
    pendingReports[ticket]?.reports.append(report)
    guard pendingReports[ticket]?.reports.count == plan.loopCount, let (reports, then) = pendingReports[ticket].take()
    else { return }
    then(reports.sorted { $0.index < $1.index })
  }

  /// Sends this node's report to the other nodes.
  func shareReport() {
    collectReports { [unowned self] reports in
      clusterService?.timekeeper.voters = Set(reports.flatMap { $0.shards.flatMap(\.raft.membership.voters) })
      clusterService?.healthService.observe(reports.flatMap(\.shards))
      let report = makeNodeReport(reports)
      clusterService?.shareReport(report)
      if plan.sharedState.history.isDue(at: loop.now) {
        let sample = StatusPage(plan: plan, own: report, peers: plan.sharedState.peers).renderSample(at: loop.wallTime)
        plan.sharedState.addToHistory(sample, at: loop.now)
        forecastDisk(with: reports.flatMap(\.shards))
      }
      if statusNotifier.finishUpdate() { plan.sharedState.requestStatusPush() }
    }
  }

  private func forecastDisk(with shards: [ReplicaStatus]) {
    guard var freeBytes = plan.disk?.freeBytes else { return }
    let (settings, map) = (plan.settings.current, plan.shardMap)
    var logBytes: [ShardID: Int] = [:]
    var limits: [ShardID: DiskForecast.Limit] = [:]
    for status in shards where status.shard.index < map.count {
      let rules = RetentionRules(settings, for: status.shard, in: map)
      limits[status.shard] = DiskForecast.Limit(bytes: rules.totalBytes, ageMilliseconds: rules.longestAgeMilliseconds)
      logBytes[status.shard] = status.bytes
      freeBytes += status.preallocatedBytes
    }
    var forecast = plan.sharedState.diskForecast
    forecast.add(DiskForecast.Sample(at: loop.now, freeBytes: freeBytes, logBytes: logBytes), limits: limits)
    plan.sharedState.setDiskForecast(forecast)
  }

  func collectStatus(then: @escaping (StatusPage) -> Void) { collectReports { [unowned self] in then(makeStatus($0)) } }

  private func makeStatus(_ reports: [LoopReport]) -> StatusPage {
    StatusPage(plan: plan, own: makeNodeReport(reports), peers: plan.sharedState.peers)
  }

  private func makeNodeReport(_ reports: [LoopReport]) -> NodeReport {
    NodeReportBuilder(plan: plan, reports: reports, now: loop.now, clock: plan.machine.systemTime()).build()
  }
}

extension NodeLoop: NodeServices {
  func status(then: @escaping (Bytes) -> Void) {
    collectStatus { [unowned self] in then($0.render(at: loop.wallTime)) }
  }

  func metrics(then: @escaping (Bytes) -> Void) {
    collectReports(withGauges: true) { [unowned self] in
      let status = makeStatus($0)
      then(
        MetricsPage(
          plan: plan, reports: $0, health: status.health, differences: status.differences.count, now: loop.now,
          time: loop.wallTime
        ).render())
    }
  }

  func summary(then: @escaping (NodeSummary) -> Void) {
    collectReports { [unowned self] in then(NodeSummary($0, makeStatus($0), at: loop.now)) }
  }

  func warn(_ event: String, _ message: String, _ fields: KeyValuePairs<String, LogValue>) {
    plan.log.warning(event, message, fields)
  }

  func webPoster(to url: String) -> any WebPoster { PostingThread(to: url, for: self) }

  func database(urlFile: String) -> any Database {
    let database = DatabaseThread(urlFile: urlFile, for: self)
    databases.append(database)
    return database
  }

  func check(_ credentials: CredentialCheck, number: UInt32, for edge: EdgeLoopID) {
    let mailbox = loop.mailbox
    plan.access?.check(credentials) { mailbox.post(.credentialsChecked(number, $0)) }
  }

  var passwordGate: (any SharedPasswordGate)? { plan.access?.passwordGate }

  func deliver(_ turn: PasswordGate.Turn) { send(.passwordTurn(turn), to: Int(turn.loop)) }

  func share(_ stored: StoredAccess, restricts: Bool) {
    plan.edge.access.replace(stored, restricts: restricts)
    for loopIndex in 0..<plan.loopCount { send(.accessChanged, to: loopIndex) }
  }

  func awaitMaintenance(
    within wait: TimeSpan, while isWanted: @escaping () -> Bool, then: @escaping (Result<Bytes, Problem>) -> Void
  ) {
    maintenanceRequests.add((isWanted, then), until: loop.now + wait)
  }

  func answer(_ ticket: ResponseTicket, _ result: Result<Bytes, Problem>) { pendingAnswers[ticket].take()?(result) }

  /// Runs with every tick. Checks the status while requests are waiting.
  func tickMaintenanceRequests() {
    guard !maintenanceRequests.isEmpty, !isClosing,
      loop.now - maintenanceCheckedAt >= NodeLoop.maintenanceCheckInterval
    else { return }
    maintenanceCheckedAt = loop.now
    collectReports { [unowned self] in answerMaintenanceRequests(makeStatus($0).healthOfStorage) }
  }

  private func answerMaintenanceRequests(_ health: ClusterHealth) {
    maintenanceRequests.removeAll { !$0.isWanted() }
    for (request, result) in maintenanceRequests.evaluate(health, at: loop.now) {
      switch result {
      case .safe: request.then(.success(Bytes(completeText)))
      case .unsafe(let reasons):
        request.then(
          .failure(Problem(.unavailable, "Do not stop or replace a broker now: \(reasons.joined(separator: "; ")).")))
      }
    }
  }

  /// With fewer than three replicas, no broker can ever stop safely. An upgrade must still know when the last one is
  /// back.
  private var completeText: String {
    guard plan.configuration.isClustered, plan.replicas < 3 else { return "safe to continue" }
    return "all replicas are complete, but with --replicas \(plan.replicas), publishing stops while a broker is stopped"
  }

  func report(_ refusal: Refusal, count: Int) {
    let client = refusal.client
    let texts = [
      ("reason", refusal.reason.name), ("client", client.name), ("user", client.user),
      ("address", client.address.host ?? ""),
      ("topic", refusal.topic), ("transport", client.transport),
    ]
    let fields =
      [("refusals", LogValue.number(count))] + texts.filter { !$0.1.isEmpty }.map { ($0.0, LogValue.text($0.1)) }
    let more = count == 1 ? "" : " This is the last of \(count) such refusals."
    if refusal.reason == .credentials {
      plan.log.write(.warning, "sign-in-refused", "A client could not sign in: \(refusal.detail)\(more)", fields)
    } else {
      plan.log.write(.info, "refused", "A client was refused: \(refusal.detailForLog)\(more)", fields)
    }
  }

  func run(_ command: AdminCommand, on node: String, then: @escaping (Result<Bytes, Problem>) -> Void) {
    guard plan.clusterPlan.port != nil else {
      let detail =
        "This is a standalone node: no other node can take over its shards and clients. To stop it, send it SIGTERM."
      return then(.failure(Problem(.conflict, detail)))
    }
    guard plan.hasCluster else { return then(.failure(Problem(.unavailable, plan.sharedState.formationStatus))) }
    send(.adminCommand(command, node, pendingAnswers.add(then, on: index)), to: 0)
  }

  var notAliveReason: String? {
    guard let name = threadWatch.stuck.first else { return nil }
    return "The thread '\(name)' of this node is stuck. Check its disk and its processors, or restart it."
  }

  var notReadyReason: String? {
    if isClosing || isDraining { return "The node is draining. Use another node." }
    if !plan.hasCluster { return plan.sharedState.formationStatus }
    if let reason = plan.missingRules { return reason }
    if let missing = plan.missingBrokers ?? plan.wrongBrokers { return missing + "." }
    if !routing.hasReachableBroker {
      return "The node cannot reach any broker. Start a broker, or check the network and --join."
    }
    if edge.accessControl?.policy.stored.isComplete == false {
      return
        "The node is waiting for the revocations and devices of its cluster, so clients cannot sign in. Shard 0 needs a leader."
    }
    if plan.sharedState.awaitsEvidence { return "The node is starting, and is testing whether it can publish." }
    if let reason = plan.sharedState.health.notReadyReason { return reason }
    // A broker stays ready for some seconds without a leader, to keep its clients through an election. One that has
    // just started would attract clients in that time, although it may have no quorum.
    if plan.store != nil, plan.configuration.isClustered, !plan.sharedState.hasReachedLeader {
      return "The broker is starting, and has not reached a leader yet. If this lasts, start the other brokers."
    }
    return nil
  }

  var isDraining: Bool { plan.sharedState.isDraining }
}
