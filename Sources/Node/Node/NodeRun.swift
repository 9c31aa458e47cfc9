internal import Access
internal import Broker
internal import Configuration
internal import Core
internal import Disks
internal import Edge
internal import EdgeKit
internal import HTTPServer
internal import Hosting
internal import Logging

/// One run of a node's event loops, as the main thread sees it.
///
/// ```
///   TERM: drain, close, exit 0        INT: close        another signal: exit without closing
/// ```
final class NodeRun {
  enum Outcome {
    case ended(Int32)
    /// The node has found or formed a cluster. Its event loops start again as part of it.
    case joinedCluster(ClusterDescription)
    /// The brokers of this edge were restored. It starts again like a new process.
    case lostCluster
    /// The process must end while its threads are still running.
    case abandoned
  }

  /// If closing takes longer, the process exits anyway. Acknowledged messages are already on disk.
  private static let closeTimeout = TimeSpan.seconds(20)
  /// How often the node checks whether its certificates and access rules have changed.
  private static let fileCheckInterval = TimeSpan.seconds(1)

  let plan: NodePlan
  private let bootstrap: NodeBootstrap
  private var unstarted: [any Poller]
  private var running: [any Poller] = []
  private var isServing = false
  private var hasLoggedFailure = false
  private var drainEnds: Instant?
  private var closeEnds: Instant?
  private var filesCheckedAt: Instant
  /// Each is logged once.
  private var accessProblems: [String] = []

  private var log: Log { plan.log }
  private var state: NodeSharedState { plan.sharedState }

  init(_ bootstrap: NodeBootstrap, loops: Int, on machine: any Machine) throws(NodeStartError) {
    var pollers: [any Poller] = []
    do throws(SystemError) {
      for index in 0..<loops { pollers.append(try machine.makePoller(named: "loop-\(index)")) }
    } catch { throw NodeStartError(threadFailure: error) }
    plan = try bootstrap.plan(mailboxes: pollers.map { Mailbox(waking: $0) })
    self.bootstrap = bootstrap
    unstarted = pollers
    filesCheckedAt = machine.monotonicTime()
  }

  /// Returns nil while the run continues. After an error, call `stopLoops`.
  func step(_ signal: Signal?) throws(NodeStartError) -> Outcome? {
    try startLoops()
    if !isServing {
      if let failure = state.failure {
        throw NodeStartError(
          event: "open", message: "The node cannot start, because its data cannot be opened: \(failure)",
          fields: ["path": LogValue(plan.configuration.dataDirectory)])
      }
      if state.openedCount == plan.loopCount {
        try startServing()
      } else {
        guard signal == .terminate || signal == .interrupt else { return nil }
        stopLoops()
        return .ended(0)
      }
    }
    if state.endedCount == plan.loopCount {
      stopLoops()
      logFailure()
      log.info("stopped", "The node has stopped.")
      return .ended(state.failure == nil ? 0 : 1)
    }
    if !plan.hasCluster, drainEnds == nil, closeEnds == nil, let cluster = state.joinedCluster {
      stopLoops()
      return .joinedCluster(cluster)
    }
    if state.isClusterReplaced, drainEnds == nil, closeEnds == nil {
      log.warning(
        "join",
        "The brokers of this edge are gone, and --join leads to a cluster that was restored from theirs. The edge disconnects its clients and joins it."
      )
      stopLoops()
      return .lostCluster
    }
    let now = plan.machine.monotonicTime()
    if signal == .hangup || now - filesCheckedAt >= Self.fileCheckInterval {
      checkFiles(at: now, isRequested: signal == .hangup)
    }
    return continueStopping(signal, at: now)
  }

  // MARK: Starting

  private func startLoops() throws(NodeStartError) {
    while let poller = unstarted.first {
      do throws(SystemError) {
        try poller.start { [plan, index = running.count] in
          let loop = EventLoop<NodeLoop>(
            index: index, machine: plan.machine, poller: poller, mailbox: plan.mailboxes[index])
          return loop.begin(NodeLoop(plan: plan, loop: loop))
        }
      } catch { throw NodeStartError(threadFailure: error) }
      running.append(unstarted.removeFirst())
    }
  }

  private func startServing() throws(NodeStartError) {
    if plan.hasCluster, let store = plan.store {
      do throws(DataDirectoryError) {
        // A refusal stays, because `tidings init` may not have read it yet.
        if !store.directory.state.hasCreatedShards, try plan.initRequest.read() == .waiting {
          try plan.initRequest.write(.absent)
        }
        // The shards have stored their members when they were opened. From now on, these can change.
        try store.directory.change { state in
          state.hasCreatedShards = true
          state.origin =
            plan.clusterPlan.awaitsBrokers ? .growing : plan.configuration.isClustered ? .cluster : .standalone
        }
      } catch { throw NodeStartError(event: "data-directory", message: error.description) }
    }
    checkInit()
    isServing = true
    post(.startServing)
    logStart()
    logCertificateProblems()
  }

  private func logStart() {
    let node = [("node", LogValue(plan.configuration.name)), ("id", LogValue(plan.node))]
    let addresses = listenerProtocols.map { ($0.option, boundAddresses(of: $0, isEncrypted: false)) }
    guard plan.hasCluster, !plan.clusterPlan.awaitsBrokers else {
      let port = [("cluster-port", LogValue(plan.clusterPlan.port?.advertisedAddress.description ?? ""))]
      return log.write(
        .info, "started", "The node is not in a cluster yet. It refuses clients until it has joined one.",
        node + addresses + port)
    }
    let cluster = [("cluster", LogValue(plan.cluster))]
    let storage = [
      ("data", LogValue(plan.store == nil ? "none" : plan.configuration.dataDirectory)),
      ("shards", LogValue(plan.shardCount)),
      ("loops", LogValue(plan.loopCount)),
    ]
    if let reason = plan.missingRules { log.error("access", reason) }
    log.write(
      .info, "started", "The node accepts clients. Its dashboard is at http://\(plan.httpAddress)/",
      node + cluster + addresses + storage)
    if plan.configuration.usesTLS {
      let encrypted = listenerProtocols.map { ($0.tlsOption, boundAddresses(of: $0, isEncrypted: true)) }
      log.write(.info, "tls", "The node accepts encrypted connections.", encrypted)
    }
    if !plan.settings.current.waitsForDisk {
      log.warning(
        "durability",
        "--durability is 'memory': if the machine loses power, acknowledged messages that are not on disk yet are lost."
          + " To prevent this, run 'tidings settings set durability fsync'.")
    }
    if plan.store != nil, plan.configuration.isClustered, !plan.configuration.needsInit {
      log.info(
        "bootstrap",
        "If all brokers start without their volumes, they create a new, empty cluster. To prevent this, add --bootstrap manual."
      )
    }
    for option in plan.settings.ignoredOptions {
      log.warning(
        "settings", "This node was started with \(option). Remove the option, or use 'tidings settings set NAME VALUE'."
      )
    }
    for notice in plan.configuration.notices { log.info("notice", notice) }
  }

  private func boundAddresses(of listener: ListenerProtocol, isEncrypted: Bool) -> LogValue {
    let named = bootstrap.addresses.filter { $0.speaks == listener && $0.isEncrypted == isEncrypted }.map(
      \.endpoint.description)
    let list = listener == .http && !isEncrypted ? bootstrap.httpSockets : named
    return LogValue(list.isEmpty ? "off" : list.joined(separator: ","))
  }

  // MARK: The operator's files

  private func checkFiles(at now: Instant, isRequested: Bool) {
    filesCheckedAt = now
    checkInit()
    if isRequested, plan.certificates == nil, plan.access == nil {
      log.info("hangup", "SIGHUP has no effect: the node has no certificates and no access rules to reload.")
    }
    if let certificates = plan.certificates, isRequested || certificates.hasChanged {
      do throws(UsageError) {
        try certificates.reload()
        log.info("certificate", "The node has reloaded its certificates. New connections use them.")
        logCertificateProblems()
      } catch {
        log.error(
          "certificate", "The new certificates cannot be used, so the node continues with the earlier ones: \(error)")
      }
    }
    guard let access = plan.access else { return }
    if isRequested { access.requestKeys() }
    let problems = access.refresh(at: now)
    for problem in problems where !accessProblems.contains(problem) { log.error("access", problem) }
    accessProblems = problems
    guard isRequested || access.hasChanged else { return }
    do throws(UsageError) {
      plan.edge.access.replace(try access.reload())
      post(.accessChanged)
      log.info("access", "The node has reloaded the access rules. They apply to all clients now.")
    } catch {
      log.error("access", "The new access rules cannot be used, so the earlier ones remain: \(error)")
    }
  }

  private func checkInit() {
    guard !plan.hasCluster, plan.store != nil else { return }
    do throws(DataDirectoryError) { state.setHasInit(try plan.initRequest.read() == .waiting) } catch {
      log.error(
        "init",
        "The node cannot see whether it may create a cluster: \(error). Run 'tidings init --data DIR' as the node's user."
      )
    }
  }

  private func logCertificateProblems() {
    for summary in plan.certificates?.summaries ?? [] {
      if let problem = summary.problem(at: plan.machine.systemTime()) {
        log.warning("certificate", "Renew a certificate: \(problem).")
      }
    }
  }

  // MARK: Stopping

  private func continueStopping(_ signal: Signal?, at now: Instant) -> Outcome? {
    logFailure()
    if hasLoggedFailure, closeEnds == nil { close(at: now) }
    switch signal {
    case .interrupt:
      if closeEnds != nil { return abandon("it received another signal") }
      state.beginDraining()
      close(at: now)
    case .terminate:
      if drainEnds != nil || closeEnds != nil { return abandon("it received another signal") }
      log.info(
        "draining", "The node is stopping. It refuses new connections and asks its clients to reconnect elsewhere.",
        ["window": LogValue(plan.configuration.drainWindow.text)])
      drain(at: now)
    case .hangup, nil: break
    }
    if state.hasLeftCluster, drainEnds == nil, closeEnds == nil {
      log.info(
        "left", "The node has left the cluster and stops now. Other nodes have taken over its shards and clients.")
      drain(at: now)
    }
    if let ends = drainEnds, closeEnds == nil, now >= ends || state.idleCount == plan.loopCount { close(at: now) }
    if let ends = closeEnds, now >= ends { return abandon("closing takes too long") }
    return nil
  }

  /// A node that is closing already can fail too, and must not exit with 1 without saying why.
  private func logFailure() {
    guard let failure = state.failure, !exchange(&hasLoggedFailure, with: true) else { return }
    log.error("failed", failure)
  }

  private func drain(at now: Instant) {
    state.beginDraining()
    post(.drain(over: plan.configuration.drainWindow))
    drainEnds = now + plan.configuration.drainWindow + TimeSpan.milliseconds(500)
  }

  private func close(at now: Instant) {
    post(.close)
    closeEnds = now + Self.closeTimeout
  }

  private func abandon(_ reason: String) -> Outcome {
    log.warning(
      "stopped", "The node exits without closing its shards, because \(reason). The next start recovers them.")
    return .abandoned
  }

  /// Ends the event loops after their current turn, and waits for them.
  func stopLoops() {
    for mailbox in plan.mailboxes { mailbox.requestStop() }
    for thread in exchange(&running, with: []) { thread.join() }
  }

  private func post(_ message: LoopMessage) { for mailbox in plan.mailboxes { mailbox.post(message) } }
}
