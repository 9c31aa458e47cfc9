internal import Broker
internal import Core
internal import Disks
internal import Edge
internal import Glibc
internal import Journal
internal import Reactor
internal import Security

/// Runs a node from start to end.
///
/// ```
///   open the data directory ─▶ bind the addresses ─▶ start reactors ─▶ open all shards ─▶ serve
///   TERM: drain, close, exit 0        INT, or a second TERM: close immediately
/// ```
public enum TidingsNode {
  public static let version = "0.2.0"

  /// How often the main thread checks the progress of a stop, in milliseconds.
  private static let pollMilliseconds: Int32 = 20
  /// If closing takes longer, the process exits anyway. Acknowledged messages are already on disk.
  private static let closeTimeout = TimeSpan.seconds(20)
  /// How often the node checks whether its certificates and access rules have changed.
  private static let fileCheckInterval = TimeSpan.seconds(1)

  /// Runs a node until it stops. Returns the exit code of the process.
  public static func run(_ configuration: NodeConfiguration, log: Log) -> Int32 {
    defer { log.finish() }
    let signals: SignalSource
    do throws(ReactorError) {
      signals = try SignalSource.open()
      let limit = try SystemResources.raiseDescriptorLimit()
      log.debug("descriptors", nil, ["limit": LogValue(limit)])
    } catch {
      log.error("start", "The node cannot start.", ["error": LogValue(error)])
      return 1
    }
    do throws(NodeStartError) {
      let bootstrap = try NodeBootstrap(configuration, log)
      defer { bootstrap.close() }
      while true {
        let plan = try bootstrap.plan()
        switch run(plan, signals, bootstrap) {
        case .ended(let code): return code
        case .joinedCluster(let cluster): try bootstrap.join(cluster)
        }
      }
    } catch {
      log.error(error.event, error.message, error.fields)
      return error.isConfiguration ? 2 : 1
    }
  }

  /// How one run of the node's reactors ends.
  private enum Outcome {
    case ended(Int32)
    /// The node has found or formed a cluster. Its reactors start again as part of it.
    case joinedCluster(ClusterDescription)
  }

  private static func run(_ plan: NodePlan, _ signals: SignalSource, _ bootstrap: NodeBootstrap) -> Outcome {
    let log = plan.log
    var threads: [ReactorThread<NodeReactor>] = []
    do throws(ReactorError) {
      for index in 0..<plan.reactors {
        threads.append(try ReactorThread.start(index: index) { loop in NodeReactor(plan: plan, loop: loop) })
      }
    } catch {
      log.error(
        "start", "The node cannot start an event loop. Check the system's limits for threads, open files and memory.",
        ["error": LogValue(error)])
      stopAll(plan, threads)
      return .ended(1)
    }
    while plan.sharedState.openedCount < plan.reactors, plan.sharedState.failure == nil {
      if nextSignal(signals) != nil {
        stopAll(plan, threads)
        return .ended(0)
      }
    }
    if let failure = plan.sharedState.failure {
      log.error("open", "The node cannot start, because its data cannot be opened: \(failure)", ["path": LogValue(plan.configuration.dataDirectory)])
      stopAll(plan, threads)
      return .ended(1)
    }
    if plan.hasCluster, let store = plan.store {
      do throws(DataDirectoryError) {
        // The shards have stored their members when they were opened. From now on, these can change.
        let origin: DataDirectory.ShardOrigin = plan.configuration.isClustered ? .cluster : .standalone
        if try store.directory.read(.shardsCreated) != origin.rawValue { try store.directory.write(.shardsCreated, origin.rawValue) }
      } catch {
        log.error("data-directory", error.description)
        stopAll(plan, threads)
        return .ended(1)
      }
    }
    for thread in threads { thread.mailbox.post(.startServing) }
    logStart(plan, bootstrap)
    if let certificates = plan.certificates { logProblems(of: certificates, log) }
    let outcome = waitForEnd(plan, threads, signals)
    for thread in threads { thread.join() }
    if case .ended = outcome { log.info("stopped", "The node has stopped.") }
    return outcome
  }

  private static func logStart(_ plan: NodePlan, _ bootstrap: NodeBootstrap) {
    let log = plan.log
    let addresses = bootstrap.addresses
    let mqtt = LogValue(bootstrap.mqtt?.description ?? "off")
    guard plan.hasCluster else {
      log.info(
        "started", "The node is not in a cluster yet. It refuses clients until it has joined one.",
        [
          "node": LogValue(plan.configuration.name), "id": LogValue(plan.node), "http": LogValue(addresses.joined(separator: ",")),
          "mqtt": mqtt, "cluster-port": LogValue(plan.clusterPlan?.advertisedAddress.description ?? ""),
        ])
      return
    }
    log.info(
      "started", "The node accepts clients.",
      [
        "node": LogValue(plan.configuration.name), "id": LogValue(plan.node), "cluster": LogValue(plan.cluster),
        "http": LogValue(addresses.joined(separator: ",")), "mqtt": mqtt,
        "data": LogValue(plan.store == nil ? "none" : plan.configuration.dataDirectory), "shards": LogValue(plan.shardCount),
        "reactors": LogValue(plan.reactors),
      ])
    if plan.configuration.usesTLS {
      log.info(
        "tls", "The node accepts encrypted connections.",
        ["https": LogValue(list(bootstrap.https)), "mqtts": LogValue(list(bootstrap.mqtts.map { [$0] } ?? []))])
    }
    if plan.configuration.durability == .memory {
      log.warning(
        "durability",
        "--durability is 'memory': if the machine loses power, acknowledged messages that are not on disk yet are lost."
          + " Use 'fsync' to prevent this.")
    }
    for notice in plan.configuration.notices { log.info("notice", notice) }
  }

  private static func list(_ endpoints: [Endpoint]) -> String {
    endpoints.isEmpty ? "off" : endpoints.map(\.description).joined(separator: ",")
  }

  // MARK: Signals and stopping

  private static func waitForEnd(_ plan: NodePlan, _ threads: [ReactorThread<NodeReactor>], _ signals: SignalSource) -> Outcome {
    var drainEnds: Instant?
    var closeEnds: Instant?
    var filesCheckedAt = SystemClock.monotonic()
    var accessProblems: [String] = []
    while plan.sharedState.endedCount < plan.reactors {
      let now = SystemClock.monotonic()
      if !plan.hasCluster, let cluster = plan.sharedState.joinedCluster {
        for thread in threads { thread.mailbox.requestStop() }
        return .joinedCluster(cluster)
      }
      if now - filesCheckedAt >= fileCheckInterval {
        filesCheckedAt = now
        if let certificates = plan.certificates, certificates.hasChanged { reload(certificates, plan.log) }
        if let access = plan.access {
          accessProblems = refresh(access, at: now, reported: accessProblems, plan.log)
          if access.hasChanged { reload(access, threads, plan.log) }
        }
      }
      if let failure = plan.sharedState.failure, closeEnds == nil {
        plan.log.error("failed", failure)
        close(threads)
        closeEnds = now + closeTimeout
      }
      switch nextSignal(signals) {
      case .hangup:
        if plan.certificates == nil, plan.access == nil {
          plan.log.info("hangup", "SIGHUP has no effect: the node has no certificates and no access rules to load again.")
        }
        if let certificates = plan.certificates { reload(certificates, plan.log) }
        if let access = plan.access {
          access.requestKeys()
          reload(access, threads, plan.log)
        }
      case .interrupt:
        if closeEnds != nil { exitWithoutClosing(plan, "it received another signal") }
        plan.sharedState.beginDraining()
        close(threads)
        closeEnds = now + closeTimeout
      case .terminate:
        if drainEnds != nil || closeEnds != nil { exitWithoutClosing(plan, "it received another signal") }
        plan.log.info(
          "draining", "The node is stopping. It refuses new connections and asks its clients to reconnect elsewhere.",
          ["window": LogValue(plan.configuration.drainWindow.text)])
        drainEnds = beginDraining(plan, threads, at: now)
      case nil: break
      }
      if plan.sharedState.hasLeftCluster, drainEnds == nil, closeEnds == nil {
        plan.log.info("left", "The node has left the cluster and stops now. Other nodes have taken over its shards and clients.")
        drainEnds = beginDraining(plan, threads, at: now)
      }
      if let ends = drainEnds, closeEnds == nil, now >= ends || plan.sharedState.idleCount == plan.reactors {
        close(threads)
        closeEnds = now + closeTimeout
      }
      if let ends = closeEnds, now >= ends { exitWithoutClosing(plan, "closing takes too long") }
    }
    return .ended(plan.sharedState.failure == nil ? 0 : 1)
  }

  private static func reload(_ certificates: CertificateStore, _ log: Log) {
    do throws(UsageError) {
      try certificates.reload()
      log.info("certificate", "The node has loaded its certificates again. New connections use them.")
      logProblems(of: certificates, log)
    } catch {
      log.error("certificate", "The new certificates cannot be used, so the node continues with the earlier ones: \(error)")
    }
  }

  /// Returns the problems, so that each is logged once.
  private static func refresh(_ access: AccessStore, at now: Instant, reported: [String], _ log: Log) -> [String] {
    do throws(ReactorError) {
      let problems = try access.refresh(at: now)
      for problem in problems where !reported.contains(problem) { log.error("access", problem) }
      return problems
    } catch {
      log.error("access", "The keys for tokens cannot be downloaded: \(error)")
      return reported
    }
  }

  private static func reload(_ access: AccessStore, _ threads: [ReactorThread<NodeReactor>], _ log: Log) {
    do throws(UsageError) {
      let control = try access.reload()
      for thread in threads { thread.mailbox.post(.setAccess(control)) }
      log.info("access", "The node has loaded the access rules again. They apply to all clients now.")
    } catch {
      log.error("access", "The new access rules cannot be used, so the earlier ones remain: \(error)")
    }
  }

  private static func logProblems(of certificates: CertificateStore, _ log: Log) {
    for summary in certificates.summaries {
      if let problem = summary.problem(at: SystemClock.wall()) { log.warning("certificate", "Renew a certificate: \(problem).") }
    }
  }

  /// Starts draining. Returns the time at which the remaining clients are disconnected.
  private static func beginDraining(_ plan: NodePlan, _ threads: [ReactorThread<NodeReactor>], at now: Instant) -> Instant {
    plan.sharedState.beginDraining()
    for thread in threads { thread.mailbox.post(.drain(over: plan.configuration.drainWindow)) }
    return now + plan.configuration.drainWindow + TimeSpan.milliseconds(500)
  }

  private static func close(_ threads: [ReactorThread<NodeReactor>]) {
    for thread in threads { thread.mailbox.post(.close) }
  }

  private static func exitWithoutClosing(_ plan: NodePlan, _ reason: String) -> Never {
    plan.log.warning("stopped", "The node exits without closing its shards, because \(reason). The next start recovers them.")
    plan.log.finish()
    exit(0)
  }

  /// Returns the next signal, or nil if none arrives within `pollMilliseconds`.
  private static func nextSignal(_ signals: SignalSource) -> SignalSource.Signal? {
    var entry = pollfd(fd: signals.descriptor.rawValue, events: Int16(POLLIN), revents: 0)
    guard poll(&entry, 1, pollMilliseconds) > 0 else { return nil }
    return signals.next()
  }

  private static func stopAll(_ plan: NodePlan, _ threads: [ReactorThread<NodeReactor>]) {
    for thread in threads { thread.mailbox.requestStop() }
    for thread in threads { thread.join() }
  }
}
