import Core
import Glibc
import Linux
import Node
import Server
import Terminal

/// `tidings serve`: reads the configuration and runs a node.
enum ServeCommand {
  static func run(_ words: [String]) throws -> Int32 {
    let arguments = try Arguments(reading: words, for: ServeOption.command)
    if arguments.has("help") {
      Console.print(ServeOption.command.helpText)
      return ExitCode.ok
    }
    let host = LinuxHost()
    return try host.serve(
      NodeConfiguration.load(
        arguments, environment: ProcessEnvironment.variables, hostName: ProcessEnvironment.hostName, processors: SystemResources.usableProcessors(),
        on: host))
  }
}
