/// The result of reading a configuration: the configuration, where each option was set, and all mistakes.
public struct ConfigurationResult: Sendable {
  /// One option of `tidings serve`.
  public struct Setting: Sendable, Equatable {
    /// Without the dashes.
    public let option: String
    /// The value as it was written; nil if the default applies.
    public let written: String?
    /// The flag, variable or line that set it.
    public let source: String?
    /// Other places that set the option but were overridden.
    public let overridden: [String]
    /// The value is invalid, so the configuration has the default instead.
    public let isInvalid: Bool

    public init(option: String, written: String?, source: String?, overridden: [String], isInvalid: Bool) {
      self.option = option
      self.written = written
      self.source = source
      self.overridden = overridden
      self.isInvalid = isInvalid
    }
  }

  public var configuration: NodeConfiguration
  /// In the order of the help text.
  public let settings: [Setting]
  /// In the order in which `tidings serve` finds them. It stops at the first.
  public let mistakes: [UsageError]

  public init(configuration: NodeConfiguration, settings: [Setting], mistakes: [UsageError]) {
    self.configuration = configuration
    self.settings = settings
    self.mistakes = mistakes
  }

  func isSet(_ option: String) -> Bool { settings.contains { $0.option == option && $0.source != nil } }
  func isInvalid(_ option: String) -> Bool { settings.contains { $0.option == option && $0.isInvalid } }
}
