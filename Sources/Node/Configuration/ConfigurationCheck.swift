internal import Core
internal import EdgeKit
internal import Hosting
internal import Logging
internal import Sealing

/// The result of `tidings check-config`: mistakes that would prevent a node from starting, and warnings about risky
/// settings.
public struct ConfigurationCheck: Sendable {
  public let reading: ConfigurationResult
  /// With any of these, the node does not start.
  public private(set) var mistakes: [UsageError]
  /// The node starts, but the setting is risky.
  public var warnings: [UsageError]

  /// Checks `reading`. `earlier` are mistakes that were found before, in the command line or in the file as a whole.
  public init(_ reading: ConfigurationResult, earlier: [UsageError] = [], machine: MachineFacts) {
    self.reading = reading
    // If one of these options is invalid, checks that depend on it would report follow-up errors.
    let depends = ["auth", "cluster", "role", "join", "cluster-secret-file"]
    mistakes = earlier + reading.mistakes
    if !depends.contains(where: reading.isInvalid) {
      mistakes += reading.configuration.exposureProblems
      if !(listenerProtocols.map(\.option) + ["bootstrap-expect"]).contains(where: reading.isInvalid) {
        mistakes += reading.configuration.addressConflicts(machine.resolve)
      }
    }
    if let text = reading.configuration.clusterSecret {
      do throws(ClusterSecretError) {
        _ = try ClusterSecret(parsing: text.bytes)
      } catch {
        mistakes.append(UsageError("--cluster-secret-file \(reading.configuration.clusterSecretFile ?? ""): \(error)"))
      }
    }
    if case .failure(let problem) = machine.certificates { mistakes.append(problem) }
    if let problem = machine.accessProblem { mistakes.append(problem) }
    if !reading.isInvalid("data") {
      mistakes += ConfigurationCheck.dataDirectoryProblem(reading.configuration, machine).map { [$0] } ?? []
    }
    if reading.configuration.isClustered, !machine.isHostNameReachable {
      mistakes.append(
        UsageError(
          "--cluster \(reading.configuration.clusterEndpoint) listens on all addresses, but the host name"
            + " '\(reading.configuration.hostName)' resolves to no address that other nodes can reach",
          hint: "set --advertise HOST:PORT"))
    }
    warnings = ConfigurationWarnings(reading: reading, machine: machine).all
  }

  /// Why a node could not use its data directory; nil if it can. An edge has none.
  private static func dataDirectoryProblem(_ configuration: NodeConfiguration, _ machine: MachineFacts) -> UsageError? {
    guard configuration.role != .edge else { return nil }
    let folder = configuration.dataDirectory
    let rights = "run this command as the node's user, or give that user write access"
    return switch machine.folder {
    case .usable, .missing(canBeCreated: true): nil
    case .missing(canBeCreated: false):
      UsageError("--data \(folder) does not exist, and this user cannot create it", hint: rights)
    case .notCreatable:
      UsageError("--data \(folder) cannot be created: no files can be stored there", hint: "choose another directory")
    case .notADirectory:
      UsageError(
        "--data \(folder) is not a directory", hint: "choose an empty directory, or one that does not exist yet")
    case .notWritable: UsageError("this user cannot write to --data \(folder)", hint: rights)
    case .notADataDirectory(let reason): UsageError("--data: \(reason)")
    }
  }

  public var isValid: Bool { mistakes.isEmpty }

  /// One line of the table: the value that an option has, and where it was set.
  public struct Row: Sendable, Equatable {
    public let option: String
    public let value: String
    public let source: String
  }

  public var rows: [Row] {
    reading.settings.map { setting in
      guard let written = setting.written, let source = setting.source else {
        let text = ServeOption.named(setting.option)?.defaultText ?? ""
        return Row(
          option: setting.option, value: reading.configuration.defaultValue(of: setting.option) ?? text,
          source: "default")
      }
      let beaten =
        setting.overridden.isEmpty ? "" : ", not \(setting.overridden.reversed().joined(separator: ", not "))"
      return Row(
        option: setting.option, value: LogText.escaped(written) + (setting.isInvalid ? " (refused)" : ""),
        source: source + beaten)
    }
  }
}
