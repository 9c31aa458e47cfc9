package import Core
internal import JSON

/// One of the `ClusterSettings`, as operators write it. Each is also an option of `tidings serve`, which gives its
/// first value.
package enum Setting: String, CaseIterable, Sendable {
  case retention
  case topicRetention = "topic-retention"
  case topicTimeToLive = "topic-ttl"
  case unstored
  case maximumMessage = "max-message"
  case replicas
  case replaceAfter = "replace-after"
  case durability

  /// Shorter or smaller limits would delete messages before subscribers can read them.
  private static let shortestAge = TimeSpan.seconds(1)
  private static let smallestSize = 1 << 20
  /// Messages store their time to live as 32 bits.
  private static let longestTimeToLive = TimeSpan.seconds(49 * 86_400)

  /// Equal values have the same text, and `set` can read it.
  package func text(in settings: ClusterSettings) -> String {
    func list(_ parts: [String]) -> String { parts.isEmpty ? "none" : parts.joined(separator: ",") }
    return switch self {
    case .retention: list(Self.parts(of: settings.retention))
    case .topicRetention: list(settings.rules.map(Self.text))
    case .topicTimeToLive:
      list(settings.timesToLive.map { "\($0.filter)=\(TimeSpan.milliseconds(Int($0.milliseconds)).text)" })
    case .unstored: list(settings.unstored.map(\.description))
    case .maximumMessage: ByteSize.text(settings.maximumMessage)
    case .replicas: "\(settings.replicas)"
    case .replaceAfter: settings.replaceAfter.text
    case .durability: settings.waitsForDisk ? "fsync" : "memory"
    }
  }

  /// `location` says in error messages where the text was written.
  package func set(_ text: String, in settings: inout ClusterSettings, at location: String) throws(UsageError) {
    switch self {
    case .retention:
      settings.retention = try Self.limits(
        NodeConfiguration.splitList(text), as: text, at: location, hint: "write an age, a size, or both: 24h,1GiB")
    case .topicRetention:
      var options = ShardOptions()
      try options.set(rawValue, to: text, at: location)
      options.setRules(in: &settings)
    case .topicTimeToLive: settings.timesToLive = try Self.timesToLive(text, at: location)
    case .unstored: settings.unstored = try Self.unstoredTopics(text, at: location)
    case .maximumMessage:
      settings.maximumMessage = try OptionValue.size(text, in: ClusterSettings.messageRange, of: location)
    case .replicas: settings.replicas = try OptionValue.number(text, in: ClusterSettings.replicaRange, of: location)
    case .replaceAfter:
      settings.replaceAfter = try OptionValue.duration(text, in: ServeOption.Bounds.replaceAfter, of: location)
    case .durability:
      settings.waitsForDisk = try OptionValue.choice(text, of: ["fsync", "memory"], for: location) == "fsync"
    }
  }

  package func copy(from source: ClusterSettings, to target: inout ClusterSettings) {
    switch self {
    case .retention: target.retention = source.retention
    case .topicRetention: target.rules = source.rules
    case .topicTimeToLive: target.timesToLive = source.timesToLive
    case .unstored: target.unstored = source.unstored
    case .maximumMessage: target.maximumMessage = source.maximumMessage
    case .replicas: target.replicas = source.replicas
    case .replaceAfter: target.replaceAfter = source.replaceAfter
    case .durability: target.waitsForDisk = source.waitsForDisk
    }
  }

  package func differs(_ one: ClusterSettings, _ other: ClusterSettings) -> Bool { text(in: one) != text(in: other) }

  /// For the log and for audit events.
  package static func describeChanges(from old: ClusterSettings, to new: ClusterSettings) -> String {
    allCases.filter { $0.differs(old, new) }.map { "\($0.rawValue) from \($0.text(in: old)) to \($0.text(in: new))" }
      .joined(separator: "; ")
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
    [limits.age?.text, limits.bytes.map(ByteSize.text), limits.bytesPerUser.map { ByteSize.text($0) + "/user" }]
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
        limits.age = try OptionValue.duration(part, in: shortestAge...TimeSpan(nanoseconds: Int64.max), of: location)
      }
    }
    return limits
  }

  private static func timesToLive(_ text: String, at location: String) throws(UsageError) -> [TopicTimeToLive] {
    let hint = "write a topic filter and an age: runs/#=1h"
    return try entries(of: text, at: location).map { part throws(UsageError) in
      let (filter, value) = try OptionValue.rule(part, of: location, hint: hint)
      let age = try OptionValue.duration(value, in: shortestAge...longestTimeToLive, of: location)
      return TopicTimeToLive(filter, milliseconds: UInt32(age.milliseconds))
    }
  }

  private static func unstoredTopics(_ text: String, at location: String) throws(UsageError) -> [Filter] {
    let hint = "write topic filters: chat/+/typing,cursors/#"
    return try entries(of: text, at: location).map { part throws(UsageError) in
      guard part.utf8.first != UInt8(ascii: "$") else {
        throw UsageError("\(location): '\(part)' is reserved for the system", hint: hint)
      }
      return try OptionValue.filter(part, of: location, hint: hint)
    }
  }

  private static func entries(of text: String, at location: String) throws(UsageError) -> [String] {
    let parts = text == "none" ? [] : NodeConfiguration.splitList(text)
    guard parts.count <= ClusterSettings.maximumFilters, text.utf8.count <= ClusterSettings.maximumFilterBytes else {
      throw UsageError(
        "\(location) is too long",
        hint:
          "write up to \(ClusterSettings.maximumFilters) topic filters, in up to \(ClusterSettings.maximumFilterBytes) bytes"
      )
    }
    return parts
  }
}
