import Core
import Glibc
import Node
import Reactor
import Terminal

/// `tidings serve`: reads the configuration and runs a node.
enum ServeCommand {
  static func run(_ words: [String]) throws -> Int32 {
    let arguments = try Arguments(reading: words, for: ServeOption.command)
    if arguments.has("help") {
      Console.print(ServeOption.command.helpText)
      return ExitCode.ok
    }
    let environment = ProcessEnvironment.variables
    let file = try ConfigurationReader.fileName(arguments: arguments, environment: environment).map(readConfigurationFile)
    var configuration = try ConfigurationReader.read(
      arguments: arguments, environment: environment, file: file, hostName: ProcessEnvironment.hostName,
      processors: SystemResources.usableProcessors())
    if let problem = configuration.exposureProblem ?? configuration.addressConflicts.first { throw problem }
    configuration.clusterSecret = try configuration.clusterSecretFile.map(readSecret)
    let log = Log(level: configuration.logLevel, format: configuration.logFormat)
    for notice in configuration.notices { log.warning("configuration", notice) }
    defer { log.finish() }
    return TidingsNode.run(configuration, log: log)
  }

  static func readSecret(_ name: String) throws(UsageError) -> Bytes {
    do throws(FileReadError) {
      return try FileReader.read(name, atMost: 64 << 10)
    } catch {
      throw UsageError("--cluster-secret-file \(name) cannot be read: \(error.reason)", hint: "the file must contain a line of at least 16 bytes")
    }
  }

  static func readConfigurationFile(_ name: String) throws(UsageError) -> ConfigurationFile {
    let text: Bytes
    do throws(FileReadError) {
      text = try FileReader.read(name, atMost: ConfigurationFile.maximumBytes)
    } catch {
      throw UsageError("the configuration file \(name) cannot be read: \(error.reason)", hint: "--config takes the name of a JSON5 file")
    }
    return try ConfigurationFile(reading: text, name: name)
  }
}
