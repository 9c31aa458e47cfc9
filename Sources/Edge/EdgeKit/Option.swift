public import Core

/// One option of `tidings serve`. Its flag, its environment variable, its key in the configuration file and its help
/// are all derived from this.
public struct Option: Sendable {
  /// The type of the value. It also determines which JSON5 types are accepted in the file.
  public enum Kind: Sendable, Equatable {
    case text
    case flag
    case choice([String])
    case number(ClosedRange<Int>)
    case duration(ClosedRange<TimeSpan>)
    case size(ClosedRange<Int>)
    case endpoint
    case endpoints
    case list
  }

  public let name: String
  public let placeholder: String
  public let kind: Kind
  /// As the help text shows it.
  public let defaultText: String
  public let help: String
  /// Whether clients notice if two nodes have different values. The status reports that.
  public let mustAgree: Bool
  /// The plug-in's own validation, beyond what `kind` checks. The error says how to correct the value.
  public let check: @Sendable (String) throws(TextParseError) -> Void

  public init(
    _ name: String, _ placeholder: String, _ kind: Kind, default defaultText: String, _ help: String,
    mustAgree: Bool = false, check: @escaping @Sendable (String) throws(TextParseError) -> Void = { _ in }
  ) {
    self.check = check
    self.mustAgree = mustAgree
    self.name = name
    self.placeholder = placeholder
    self.kind = kind
    self.defaultText = defaultText
    self.help = help
  }
}

/// What the operator has set for the plug-ins. The node has parsed each value and checked its range. An option that is
/// not set is nil.
public struct OptionValues: Sendable {
  package var values: [String: any Sendable] = [:]
  package var openListeners: [ListenerProtocol] = []

  package init() {}

  /// Whether the node is configured with an address for this protocol, plain or encrypted.
  public func listens(_ listener: ListenerProtocol) -> Bool { openListeners.contains(listener) }

  /// The value of a number, or a size in bytes.
  public func number(_ option: Option) -> Int? { value(option) }
  public func duration(_ option: Option) -> TimeSpan? { value(option) }
  public func flag(_ option: Option) -> Bool? { value(option) }
  /// The value of a text, a choice or an endpoint.
  public func text(_ option: Option) -> String? { value(option) }
  /// The value of a list, or of endpoints.
  public func list(_ option: Option) -> [String]? { value(option) }

  private func value<Value>(_ option: Option) -> Value? {
    guard let stored = values[option.name] else { return nil }
    guard let value = stored as? Value else {
      preconditionFailure("--\(option.name) is of the kind \(option.kind), which is no \(Value.self)")
    }
    return value
  }
}
