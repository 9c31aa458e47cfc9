public import Configuration
public import Core
public import Disks
internal import Hosting

extension NodeConfiguration {
  /// Reads the configuration of `tidings serve`, with the files that it names, and checks that a node may start with
  /// it.
  public static func load(
    _ arguments: Arguments, environment: [String: String], hostName: String, processors: Int, memory: Int?,
    on host: any Host
  ) throws(UsageError) -> NodeConfiguration {
    let file = try ConfigurationReader.fileName(arguments: arguments, environment: environment).map {
      name throws(UsageError) in
      try readFile(name, in: host.files)
    }
    var configuration = try ConfigurationReader.read(
      arguments: arguments, environment: environment, file: file, hostName: hostName, processors: processors,
      memory: memory)
    if let problem = configuration.exposureProblem { throw problem }
    if let problem = configuration.addressConflicts({ host.machine.addresses(of: $0) }).first { throw problem }
    configuration.clusterSecret = try configuration.clusterSecretFile.map { name throws(UsageError) in
      try readSecret(name, in: host.files)
    }
    return configuration
  }

  public static func readSecret(_ name: String, in files: any FileSystem) throws(UsageError) -> Bytes {
    do throws(FileReadError) {
      return try files.contents(of: name, atMost: 64 << 10)
    } catch {
      throw UsageError(
        "--cluster-secret-file \(name) cannot be read: \(error.reason)",
        hint: "the file must contain a line of at least 16 bytes")
    }
  }

  public static func readFile(_ name: String, in files: any FileSystem) throws(UsageError) -> ConfigurationFile {
    let text: Bytes
    do throws(FileReadError) {
      text = try files.contents(of: name, atMost: ConfigurationFile.maximumBytes)
    } catch {
      throw UsageError(
        "the configuration file \(name) cannot be read: \(error.reason)",
        hint: "--config takes the name of a JSON5 file")
    }
    return try ConfigurationFile(reading: text, name: name)
  }
}
