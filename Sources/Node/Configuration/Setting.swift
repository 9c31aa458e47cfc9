package import Core
internal import JSON

/// One of the `ClusterSettings`, in the text form that operators write. Each is also an option of `tidings serve`,
/// which sets its initial value.
package enum Setting: String, CaseIterable, Sendable {
  case retention
  case topicRetention = "topic-retention"
  case unstored
  case maximumMessage = "max-message"
  case replicas
  case replaceAfter = "replace-after"
  case durability
  case presenceEvents = "presence-events"
  case edgeTimeout = "edge-timeout"

  /// Shorter or smaller limits would delete messages before subscribers can read them.
  private static let shortestAge = TimeSpan.seconds(1)
  private static let smallestSize = 1 << 20
  private static let forever = "forever"

  /// The setting cannot be changed before the cluster has this level, because older nodes would not obey it.
  package var level: FormatLevel {
    switch self {
    case .retention, .topicRetention, .unstored, .maximumMessage, .replicas, .replaceAfter, .durability: .baseline
    case .presenceEvents, .edgeTimeout: .baseline
    }
  }

  package static func checkLevels(from old: ClusterSettings, to new: ClusterSettings) throws(UsageError) {
    for setting in allCases where setting.level > old.level && setting.differs(old, new) {
      throw UsageError("the setting \(setting.rawValue) needs \(setting.level.requirement)")
    }
  }

  /// Equal values have the same text, and `set` can read it.
  package func text(in settings: ClusterSettings) -> String {
    func list(_ parts: [String]) -> String { parts.isEmpty ? "none" : parts.joined(separator: ",") }
    return switch self {
    case .retention: list(Self.parts(of: settings.retention))
    case .topicRetention: list(settings.rules.map(Self.text))
    case .unstored: list(settings.unstored.map(\.description))
    case .presenceEvents: list(settings.presenceEvents.map(\.description))
    case .maximumMessage: ByteSize.text(settings.maximumMessage)
    case .replicas: "\(settings.replicas)"
    case .replaceAfter: settings.replaceAfter.text
    case .durability: settings.waitsForDisk ? "fsync" : "memory"
    case .edgeTimeout: settings.edgeTimeout.text
    }
  }

  /// `location` says in error messages where the text was written.
  package func set(_ text: String, in settings: inout ClusterSettings, at location: String) throws(UsageError) {
    switch self {
    case .retention:
      settings.retention = try Self.limits(
        NodeConfiguration.splitList(text), as: text, at: location, hint: "write an age, a size, or both: 24h,1GiB")
      if settings.retention == ClusterSettings.Limits(age: ClusterSettings.Limits.forever) {
        throw UsageError("\(location) needs an age or a size", hint: "add a size: forever,100GiB")
      }
    case .topicRetention: settings.rules = try Self.rules(text, at: location)
    case .unstored: settings.unstored = try Self.filters(text, at: location, example: "chat/+/typing,cursors/#")
    case .presenceEvents:
      settings.presenceEvents = try Self.filters(
        text, at: location, example: "rooms/+,docs/#", atMost: ClusterSettings.maximumPresenceFilterBytes)
    case .maximumMessage:
      settings.maximumMessage = try OptionValue.size(text, in: ClusterSettings.messageRange, of: location)
    case .replicas: settings.replicas = try OptionValue.number(text, in: ClusterSettings.replicaRange, of: location)
    case .replaceAfter:
      settings.replaceAfter = try OptionValue.duration(text, in: ServeOption.Bounds.replaceAfter, of: location)
    case .durability:
      settings.waitsForDisk = try OptionValue.choice(text, of: ["fsync", "memory"], for: location) == "fsync"
    case .edgeTimeout:
      settings.edgeTimeout = try OptionValue.duration(text, in: ClusterSettings.edgeTimeoutRange, of: location)
    }
  }

  package func copy(from source: ClusterSettings, to target: inout ClusterSettings) {
    switch self {
    case .retention: target.retention = source.retention
    case .topicRetention: target.rules = source.rules
    case .unstored: target.unstored = source.unstored
    case .presenceEvents: target.presenceEvents = source.presenceEvents
    case .maximumMessage: target.maximumMessage = source.maximumMessage
    case .replicas: target.replicas = source.replicas
    case .replaceAfter: target.replaceAfter = source.replaceAfter
    case .durability: target.waitsForDisk = source.waitsForDisk
    case .edgeTimeout: target.edgeTimeout = source.edgeTimeout
    }
  }

  package func differs(_ one: ClusterSettings, _ other: ClusterSettings) -> Bool { text(in: one) != text(in: other) }

  /// Describes the changed settings, for the log and for audit events.
  package static func describeChanges(from old: ClusterSettings, to new: ClusterSettings) -> String {
    allCases.filter { $0.differs(old, new) }.map { "\($0.rawValue) from \($0.text(in: old)) to \($0.text(in: new))" }
      .joined(separator: "; ")
  }

  /// The options for the retention of `settings`, as far as it differs from that of `other`.
  package static func retentionOptions(of settings: ClusterSettings, against other: ClusterSettings) -> String {
    [retention, topicRetention].filter { $0.differs(settings, other) }
      .map { "--\($0.rawValue) '\($0.text(in: settings))'" }.joined(separator: " ")
  }

  /// Names and values as a JSON object.
  package static func json(_ values: [(name: String, text: String)]) -> Bytes {
    Bytes.object { json in
      for (name, text) in values {
        json.member(named: name, text)
      }
    }
  }

  // MARK: Limits and lists

  private static func parts(of limits: ClusterSettings.Limits) -> [String] {
    [
      limits.age.map { $0 == ClusterSettings.Limits.forever ? forever : $0.text }, limits.bytes.map(ByteSize.text),
      limits.bytesPerUser.map { ByteSize.text($0) + "/user" },
    ]
    .compactMap(\.self)
  }

  private static func text(of rule: ClusterSettings.Rule) -> String {
    let parts = parts(of: rule.limits)
    return "\(rule.filter)=" + (parts.isEmpty ? ClusterSettings.Rule.withoutLimits : parts.joined(separator: ":"))
  }

  static func limits(_ parts: [String], as text: String, at location: String, hint: String) throws(UsageError)
    -> ClusterSettings.Limits
  {
    var limits = ClusterSettings.Limits()
    guard !parts.isEmpty, parts.count <= 2 else { throw UsageError("\(location) cannot be '\(text)'", hint: hint) }
    for part in parts {
      // Units of size end with B, units of time do not.
      if part.last == "B" || part.last == "b" {
        guard limits.bytes == nil else { throw UsageError("\(location) has two sizes, '\(text)'", hint: hint) }
        limits.bytes = try OptionValue.size(part, in: smallestSize...Int.max, of: location)
      } else {
        guard limits.age == nil else { throw UsageError("\(location) has two ages, '\(text)'", hint: hint) }
        limits.age =
          part == forever
          ? ClusterSettings.Limits.forever
          : try OptionValue.duration(part, in: shortestAge...TimeSpan(nanoseconds: Int64.max), of: location)
      }
    }
    return limits
  }

  static func rules(_ text: String, at location: String) throws(UsageError) -> [ClusterSettings.Rule] {
    var rules: [ClusterSettings.Rule] = []
    for part in try entries(of: text, at: location, atMost: ClusterSettings.maximumFilterBytes) {
      let rule = try ClusterSettings.Rule(part, at: location)
      if let earlier = rules.first(where: { $0.filter.covers(rule.filter) }) {
        throw UsageError("\(location): '\(rule.filter)' would never apply, because '\(earlier.filter)' comes before it")
      }
      rules.append(rule)
    }
    return rules
  }

  private static func filters(
    _ text: String, at location: String, example: String, atMost bytes: Int = ClusterSettings.maximumFilterBytes
  ) throws(UsageError) -> [Filter] {
    let hint = "write topic filters: \(example)"
    return try entries(of: text, at: location, atMost: bytes).map { part throws(UsageError) in
      guard part.utf8.first != UInt8(ascii: "$") else {
        throw UsageError("\(location): '\(part)' is reserved for the system", hint: hint)
      }
      return try OptionValue.filter(part, of: location, hint: hint)
    }
  }

  private static func entries(of text: String, at location: String, atMost bytes: Int) throws(UsageError) -> [String] {
    let parts = text == "none" ? [] : NodeConfiguration.splitList(text)
    guard parts.count <= ClusterSettings.maximumFilters, text.utf8.count <= bytes else {
      throw UsageError(
        "\(location) is too long",
        hint: "write up to \(ClusterSettings.maximumFilters) topic filters, in up to \(bytes) bytes")
    }
    return parts
  }
}

extension ClusterSettings.Rule {
  /// The limits of a rule that has those of `--retention`.
  fileprivate static let withoutLimits = "default"
  private static let perUser = "/user"

  /// Reads one rule of `--topic-retention`, such as `chat/#=365d:10GiB:100MiB/user`.
  fileprivate init(_ text: String, at location: String) throws(UsageError) {
    let hint = "write a topic filter and its limits: chat/#=365d, or chat/#=365d:10GiB:100MiB/user"
    let (filter, value) = try OptionValue.rule(text, of: location, hint: hint)
    let parts = value.split(separator: ":").map(String.init).filter { $0 != Self.withoutLimits }
    let quotas = parts.filter { $0.hasSuffix(Self.perUser) }.map { String($0.dropLast(Self.perUser.count)) }
    let others = parts.filter { !$0.hasSuffix(Self.perUser) }
    guard quotas.count <= 1 else { throw UsageError("\(location): '\(text)' has '\(Self.perUser)' twice", hint: hint) }
    self.init(filter, ClusterSettings.Limits())
    if !others.isEmpty { limits = try Setting.limits(others, as: value, at: location, hint: hint) }
    if let quota = quotas.first { limits.bytesPerUser = try OptionValue.size(quota, in: 1024...Int.max, of: location) }
  }
}
