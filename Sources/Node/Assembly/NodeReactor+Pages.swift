internal import Access
internal import Broker
internal import Core
internal import Edge
internal import Feeds
internal import Placement
internal import Raft
internal import Hosting
internal import Replica
internal import Wire

/// The reports of a reactor, and the pages that combine the reports of all reactors.
extension NodeReactor {
  func report(for kind: ReportRequest.Kind) -> ReactorReport {
    let edge = edge.report()
    return ReactorReport(
      index: index, edge: edge, shards: broker?.statuses(withGauges: kind == .metrics) ?? [], loop: loop.counters, rates: rateMeter.rates,
      latencies: latencyWindow.recent(of: edge.latencies), routing: routing.counters, clusterPort: clusterService?.portReport)
  }

  func handle(_ report: ReactorReport, _ request: ReportRequest) {
    guard let page = pendingReports.receive(report, for: request, of: plan.reactors) else { return }
    switch page.kind {
    case .status:
      edge.respond(to: request.page.ticket, status: renderStatus(page.reports))
    case .statusPush:
      edge.publishStatus(renderStatus(page.reports))
    case .metrics:
      let body = MetricsPage(plan: plan, reports: page.reports, now: loop.now).render()
      edge.respond(to: request.page.ticket, type: "text/plain; version=0.0.4; charset=utf-8", body)
    case .nodeReport:
      clusterService?.voters = Set(page.reports.flatMap { $0.shards.flatMap(\.raft.membership.voters) })
      clusterService?.shareReport(makeNodeReport(page.reports))
      if statusNotifier.finishUpdate() { plan.sharedState.requestStatusPush() }
    case .sysTopics:
      let status = StatusPage(plan: plan, own: makeNodeReport(page.reports), peers: plan.sharedState.peers)
      edge.publishSysTopics(SysTopicPage(plan: plan, reports: page.reports, status: status, now: loop.now).build())
    case .maintenance:
      answerMaintenanceRequests(StatusPage(plan: plan, own: makeNodeReport(page.reports), peers: plan.sharedState.peers).health)
    }
  }

  private func renderStatus(_ reports: [ReactorReport]) -> Bytes {
    StatusPage(plan: plan, own: makeNodeReport(reports), peers: plan.sharedState.peers).render()
  }

  private func makeNodeReport(_ reports: [ReactorReport]) -> NodeReport {
    NodeReportBuilder(plan: plan, reports: reports, now: loop.now, clock: plan.machine.systemTime()).build()
  }
}

extension NodeReactor: NodeServices {
  func status(for page: ResponseTicket) { requestReports(page.ticket == Ticket.none ? .statusPush : .status, page) }
  func metrics(for page: ResponseTicket) { requestReports(.metrics, page) }
  func sysTopicValues(for edge: EdgeReactorID) { requestReports(.sysTopics, ResponseTicket(edge: edge, ticket: Ticket.none)) }

  func check(_ credentials: CredentialCheck, number: UInt32, for edge: EdgeReactorID) {
    let mailbox = loop.mailbox
    plan.access?.check(credentials) { mailbox.post(.credentialsChecked(number, $0)) }
  }

  var passwordGate: (any SharedPasswordGate)? { plan.access?.passwordGate }

  func deliver(_ turn: PasswordGate.Turn) { send(.passwordTurn(turn), to: Int(turn.loop)) }

  func replaceToken(ofStream number: UInt64, by token: Bytes) {
    for reactor in 0..<plan.reactors { send(.replaceToken(ofStream: number, by: token), to: reactor) }
  }

  func usage(of user: String) -> (any SharedUserUsage)? { plan.access?.usages.usage(of: user, at: loop.now) }

  func maintenanceReadiness(for page: ResponseTicket, within wait: TimeSpan) {
    if !maintenanceRequests.add(page, until: loop.now + wait) {
      edge.respond(to: page.ticket, .unavailable("Too many requests are waiting. Try again later."))
    }
  }

  /// Runs with every tick. Checks the status while requests are waiting.
  func tickMaintenanceRequests() {
    guard !maintenanceRequests.isEmpty, !isClosing, loop.now - maintenanceCheckedAt >= NodeReactor.maintenanceCheckInterval else { return }
    maintenanceCheckedAt = loop.now
    requestReports(.maintenance, ResponseTicket(edge: edge.id, ticket: Ticket.none))
  }

  private func answerMaintenanceRequests(_ health: ClusterHealth) {
    for (page, answer) in maintenanceRequests.evaluate(health, at: loop.now) {
      switch answer {
      case .safe: edge.respond(to: page.ticket, type: "text/plain; charset=utf-8", Bytes("safe to continue\n"))
      case .unsafe(let reasons):
        edge.respond(to: page.ticket, .unavailable("Do not stop or replace a broker now: \(reasons.joined(separator: "; "))."))
      }
    }
  }

  func report(_ refusals: Refusals) {
    let subject = refusals.count == 1 ? "A client" : "\(refusals.count) clients"
    var fields: KeyValuePairs<String, LogValue> = ["clients": .number(refusals.count)]
    if let address = refusals.address {
      fields = ["clients": .number(refusals.count), "address": .text(address)]
      if let user = refusals.user { fields = ["clients": .number(refusals.count), "address": .text(address), "user": .text(user)] }
    }
    plan.log.warning("sign-in-refused", "\(subject) could not sign in. The last reason: \(refusals.reason)", fields)
  }

  func report(_ refusal: MQTTRejection) {
    switch refusal.subject {
    case .messages(let count):
      plan.log.warning(
        "mqtt-message-dropped",
        "Messages from MQTT client '\(refusal.client)' were refused and not stored. They were acknowledged anyway, because MQTT before 5.0"
          + " cannot report a refusal. \(refusal.detail)",
        ["client": .text(refusal.client), "reason": .text(refusal.reason), "messages": .number(count)])
    case .connect:
      plan.log.warning(
        "mqtt-connect-refused",
        "MQTT client '\(refusal.client)' cannot connect, and MQTT before 5.0 cannot report the reason to it. \(refusal.detail)",
        ["client": .text(refusal.client), "reason": .text(refusal.reason)])
    }
  }

  func runAdminCommand(_ command: AdminCommand, on node: String, for page: ResponseTicket) {
    guard plan.clusterPlan.port != nil else {
      return edge.respond(
        to: page.ticket,
        .conflict("This is a standalone node: no other node can take over its shards and clients. To stop it, send it SIGTERM."))
    }
    guard plan.hasCluster else { return edge.respond(to: page.ticket, .unavailable(plan.sharedState.formationStatus)) }
    send(.adminCommand(command, node, page), to: 0)
  }

  func requestReports(_ kind: ReportRequest.Kind, _ page: ResponseTicket) {
    let request = pendingReports.add(kind, page, from: index)
    for reactor in 0..<plan.reactors { send(.requestReport(request), to: reactor) }
  }

  var notReadyReason: String? {
    if isClosing || isDraining { return "The node is draining. Use another node." }
    if !plan.hasCluster { return plan.sharedState.formationStatus }
    if let missing = plan.missingBrokers { return missing + "." }
    if !routing.hasReachableBroker {
      return "The node cannot reach any broker. Start a broker, or check the network. If the brokers were restored from a backup, restart this node."
    }
    return nil
  }

  var isDraining: Bool { plan.sharedState.isDraining }
}
