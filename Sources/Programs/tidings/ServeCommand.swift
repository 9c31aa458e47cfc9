import Commands
import Configuration
import Core
import Disks
import Glibc
import Linux
import Node
import Server
import Terminal

/// `tidings serve`: reads the configuration and runs a node.
enum ServeCommand {
  static func run(_ arguments: Arguments) throws -> Int32 {
    let host = LinuxHost()
    let configuration = try NodeConfiguration.load(
      arguments, environment: ProcessEnvironment.variables, hostName: ProcessEnvironment.hostName,
      processors: SystemResources.usableProcessors(), memory: SystemResources.usableMemory(), on: host)
    do {
      // Counting reads the logs, which is needless with --yes.
      if !arguments.has("yes") { try confirmRetention(of: configuration, arguments) }
    } catch let refusal as Consent.Refused {
      // With this exit code, systemd does not start the node again.
      throw UsageError(refusal.problem, hint: refusal.hint)
    }
    return try host.serve(configuration)
  }

  private static func confirmRetention(of configuration: NodeConfiguration, _ arguments: Arguments) throws {
    let path = configuration.dataDirectory
    // The node itself creates a directory that is missing, and reports one that it cannot use.
    guard configuration.role != .edge, let state = try? DataDirectory.storedState(at: path, in: LinuxFiles()),
      state.objection(to: configuration) == nil, let (old, new) = state.lowerRetention(by: configuration)
    else { return }
    let consent = Consent(arguments, cluster: configuration.clusterName, in: path)
    try RetentionQuestion.ask(consent, for: new, replacing: old, in: path)
  }
}
