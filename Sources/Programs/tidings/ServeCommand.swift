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
    guard arguments.has("yes") || acceptsRetention(of: configuration) else { return ExitCode.usage }
    return try host.serve(configuration)
  }

  private static func acceptsRetention(of configuration: NodeConfiguration) -> Bool {
    let path = configuration.dataDirectory
    // The node itself creates a directory that is missing, and reports one that it cannot use.
    guard configuration.role != .edge, let state = try? DataDirectory.storedState(at: path, in: LinuxFiles()),
      state.objection(to: configuration) == nil, let (old, new) = state.lowerRetention(by: configuration)
    else { return true }
    return RetentionQuestion.accepts(new, replacing: old, in: path)
  }
}
