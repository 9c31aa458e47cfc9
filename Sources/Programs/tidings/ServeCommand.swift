import Commands
import Configuration
import Core
import Glibc
import Linux
import Node
import Server
import Terminal

/// `tidings serve`: reads the configuration and runs a node.
enum ServeCommand {
  static func run(_ arguments: Arguments) throws -> Int32 {
    let host = LinuxHost()
    return try host.serve(
      NodeConfiguration.load(
        arguments, environment: ProcessEnvironment.variables, hostName: ProcessEnvironment.hostName,
        processors: SystemResources.usableProcessors(), memory: SystemResources.usableMemory(), on: host))
  }
}
