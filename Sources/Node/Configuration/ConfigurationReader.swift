import Core
import EdgeKit

/// One setting in the configuration file.
public struct FileSetting: Sendable, Equatable {
  public let key: String
  public let value: Value
  public let line: Int

  public enum Value: Sendable, Equatable {
    case text(String)
    case number(String)
    case flag(Bool)
    case list([String])
    /// A value that no option accepts: an object, null, or a list of such values.
    case other(String)
  }

  public init(key: String, value: Value, line: Int) {
    self.key = key
    self.value = value
    self.line = line
  }
}

/// A parsed configuration file: its name for error messages, and its settings.
public struct ConfigurationFile: Sendable {
  public let name: String
  public let settings: [FileSetting]

  public init(name: String, settings: [FileSetting]) {
    self.name = name
    self.settings = settings
  }
}

/// Combines flags, environment and file into one configuration. A flag overrides the environment, and the environment
/// overrides the file.
///
/// The caller passes variables and file contents as values: this type reads neither files nor the environment.
public struct ConfigurationReader: Sendable {
  /// A value and where it was set, for error messages.
  private struct SourcedValue {
    let option: Option
    let text: String
    let location: String
    /// The location in a short form, for tables.
    let source: String
  }

  private var values: [String: SourcedValue] = [:]
  /// Places that set the same option but were overridden.
  private var overridden: [String: [String]] = [:]
  private var notices: [String] = []
  private var mistakes: [UsageError] = []

  /// The configuration file that the flags or the environment name; nil if there is none.
  public static func fileName(arguments: Arguments, environment: [String: String]) -> String? {
    let variable = ServeOption.variablePrefix + ServeOption.configOptionName.uppercased()
    return arguments.text(ServeOption.configOptionName) ?? environment[variable].flatMap { $0.isEmpty ? nil : $0 }
  }

  public static func read(
    arguments: Arguments, environment: [String: String], file: ConfigurationFile?, hostName: String, processors: Int,
    memory: Int? = nil
  ) throws(UsageError) -> NodeConfiguration {
    let reading = readAll(
      arguments: arguments, environment: environment, file: file, hostName: hostName, processors: processors,
      memory: memory)
    if let first = reading.mistakes.first { throw first }
    return reading.configuration
  }

  /// Reads the configuration and collects all mistakes instead of stopping at the first.
  public static func readAll(
    arguments: Arguments, environment: [String: String], file: ConfigurationFile?, hostName: String, processors: Int,
    memory: Int? = nil
  ) -> ConfigurationResult {
    var reader = ConfigurationReader()
    if let file { reader.apply(file) }
    reader.apply(environment: environment)
    for option in ServeOption.table {
      if let text = arguments.text(option.name) {
        let flag = "--\(option.name)"
        reader.store(SourcedValue(option: option, text: text, location: flag, source: flag))
      }
    }
    var configuration = NodeConfiguration(name: hostName, loopCount: max(1, processors))
    configuration.memoryBytes = memory ?? MemoryPlan.assumedBytes
    var refused: Set<String> = []
    for option in ServeOption.table {
      guard let value = reader.values[option.name] else { continue }
      do throws(UsageError) {
        try configuration.set(option, to: value.text, at: value.location)
      } catch {
        refused.insert(option.name)
        reader.mistakes.append(error)
      }
    }
    configuration.notices = reader.notices
    let settings = ServeOption.table.map { option in
      let value = reader.values[option.name]
      return ConfigurationResult.Setting(
        option: option.name, written: value?.text, source: value?.source,
        overridden: reader.overridden[option.name] ?? [], isInvalid: refused.contains(option.name))
    }
    return ConfigurationResult(configuration: configuration, settings: settings, mistakes: reader.mistakes)
  }

  private mutating func store(_ value: SourcedValue) {
    if let other = values.updateValue(value, forKey: value.option.name) {
      overridden[value.option.name, default: []].append(other.source)
    }
  }

  private mutating func apply(_ file: ConfigurationFile) {
    var lines: [String: Int] = [:]
    for setting in file.settings {
      do throws(UsageError) {
        try apply(setting, of: file.name, lines: &lines)
      } catch {
        mistakes.append(error)
      }
    }
  }

  private mutating func apply(_ setting: FileSetting, of file: String, lines: inout [String: Int]) throws(UsageError) {
    let source = "\(file), line \(setting.line)"
    let location = "\(source): '\(setting.key)'"
    let name = setting.key.replacing("_", with: "-")
    guard let option = ServeOption.named(name) else {
      if name == ServeOption.configOptionName {
        throw UsageError(
          "\(location) is not allowed in the file", hint: "use --config FILE or the variable TIDINGS_CONFIG")
      }
      let near = NearestName.of(name, among: ServeOption.table.map(\.name))
      throw UsageError(
        "\(location) is not an option",
        hint: near.map { "did you mean '\($0)'?" } ?? "run 'tidings serve --help-all' for the list of options")
    }
    if let first = lines[name] { throw UsageError("\(location) was already set in line \(first)") }
    lines[name] = setting.line
    store(
      SourcedValue(
        option: option, text: try ConfigurationReader.text(setting.value, for: option, at: location),
        location: location, source: source))
  }

  static func text(_ value: FileSetting.Value, for option: Option, at location: String) throws(UsageError) -> String {
    switch (value, option.kind) {
    case (.flag(let on), .flag): return on ? "on" : "off"
    // `cluster: false` is equivalent to `cluster: "off"`.
    case (.flag(false), .endpoint): return "off"
    case (.text(let text), _): return text
    case (.number(let digits), .number), (.number(let digits), .size): return digits
    case (.list(let parts), .list), (.list(let parts), .endpoints): return parts.joined(separator: ",")
    case (.number(let digits), .duration):
      throw UsageError("\(location) has no unit", hint: "write \"\(digits)s\" for seconds")
    default:
      throw UsageError(
        "\(location) has a value of the wrong type",
        hint: "\(option.placeholder): \(option.help) (default: \(option.defaultText))")
    }
  }

  private mutating func apply(environment: [String: String]) {
    // Sorted by name, so that the first error is always the same.
    for (variable, text) in environment.sorted(by: { $0.key < $1.key })
    where variable.hasPrefix(ServeOption.variablePrefix) {
      // Compose files set a variable to an empty text to leave it out.
      guard !text.isEmpty else { continue }
      guard let option = ServeOption.table.first(where: { $0.variable == variable }) else {
        guard !ConfigurationReader.clientVariables.contains(variable) else { continue }
        let near = NearestName.of(variable, among: ServeOption.table.map(\.variable), allowing: 2)
        if let near {
          mistakes.append(UsageError("unknown variable \(variable)", hint: "did you mean \(near)?"))
        } else {
          // Orchestrators create variables of their own, such as TIDINGS_SERVICE_HOST. They must not prevent a start.
          notices.append("the variable \(variable) is not an option of 'tidings serve' and is ignored")
        }
        continue
      }
      store(SourcedValue(option: option, text: text, location: variable, source: variable))
    }
  }

  /// Variables of the other commands, and the one that names the file.
  private static let clientVariables: Set<String> = [
    "TIDINGS_CONFIG", "TIDINGS_URL", "TIDINGS_TOKEN", "TIDINGS_CA", "TIDINGS_USER", "TIDINGS_PASSWORD",
  ]
}
