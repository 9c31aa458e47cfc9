public import Configuration
internal import Core
public import Hosting
public import Logging

/// One Tidings node. It reaches the world only through its `Host`, so the program and the simulator run the same node.
///
/// ```
///   open the data directory ─▶ bind the addresses ─▶ start event loops ─▶ open all shards ─▶ serve
///                                      ▲                                                       │
///                                      └─────────── a cluster was found or formed ◀────────────┘
/// ```
public final class TidingsNode {
  public static let version = "0.7.0"

  private let configuration: NodeConfiguration
  private let host: any Host
  private let log: Log
  private var bootstrap: NodeBootstrap?
  private var run: NodeRun?
  /// See `ClusterPlan.servedCluster`.
  private var servedCluster: ClusterID?

  public init(_ configuration: NodeConfiguration, host: any Host) {
    self.configuration = configuration
    self.host = host
    log = Log(level: configuration.logLevel, format: configuration.logFormat, to: host.logOutput, on: host.machine)
    for notice in configuration.notices { log.warning("configuration", notice) }
  }

  public var logFormat: LogFormat { log.format }

  /// Does the work of the main thread: starts the node, loads changed files, and stops it. Call this for each signal,
  /// and some ten times a second. Returns the exit code when the process must end.
  public func step(_ signal: Signal?) -> Int32? {
    let code: Int32
    do throws(NodeStartError) {
      let bootstrap =
        if let existing = self.bootstrap { existing } else {
          try NodeBootstrap(configuration, host, log, servedCluster: servedCluster)
        }
      self.bootstrap = bootstrap
      let run =
        if let existing = self.run { existing } else {
          try NodeRun(bootstrap, loops: configuration.loopCount, on: host.machine)
        }
      self.run = run
      switch try run.step(signal) {
      case nil: return nil
      case .joinedCluster(let cluster):
        self.run = nil
        try bootstrap.join(cluster)
        return step(signal)
      case .lostCluster:
        servedCluster = run.plan.cluster
        self.run = nil
        self.bootstrap = nil
        bootstrap.close()
        return step(signal)
      case .ended(let result): code = result
      case .abandoned:
        log.finish()
        return run.plan.sharedState.failure == nil ? 0 : 1
      }
    } catch {
      log.error(error.event, error.message, error.fields)
      run?.stopLoops()
      code = error.isConfiguration ? 2 : 1
    }
    bootstrap?.close()
    log.finish()
    return code
  }

  /// Whether a majority of the brokers has confirmed the node's time.
  package var isClockSettled: Bool { run?.plan.sharedState.settledClock != nil }
}
