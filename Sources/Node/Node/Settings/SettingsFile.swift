internal import Disks
import Configuration
package import Core

/// A broker's copy of the settings in its data directory, so that it has them before any shard has a leader.
package struct SettingsFile: Coded, Equatable {
  package static let blanks = [SettingsFile(.blank)]

  package var settings: ClusterSettings
  /// For each `Setting`, a digest of its option at the last start as the only broker; 0 if it was not given.
  private var options = Setting.allCases.map { _ in UInt64(0) }

  package init(_ settings: ClusterSettings) { self.settings = settings }

  /// nil if the text is damaged.
  package init?(text: String) {
    guard let bytes = CheckedText.bytes(in: text) else { return nil }
    do throws(CodingError) { try self.init(decoding: bytes) } catch { return nil }
  }

  package var text: String { CheckedText.text(of: encodedWithinLimits()) }

  package func coded(by c: Coder) -> SettingsFile {
    var file = SettingsFile(c.value(settings))
    file.options = options.map(c.number)
    return file
  }

  /// A broker that has the only copy of the data obeys the options that have changed since its last start. So a restart
  /// with another option works, and one with the same options does not undo `tidings settings`.
  mutating func obey(_ configuration: NodeConfiguration, shards: ShardMap) throws(TopicError) {
    let old = settings
    for (index, setting) in Setting.allCases.enumerated() {
      let isGiven = configuration.givenSettings.contains(setting)
      let digest = isGiven ? StableHash.of(text: setting.text(in: configuration.settings)) : 0
      let earlier = exchange(&options[index], with: digest)
      guard earlier != digest else { continue }
      // Only `none` removes rules, because a forgotten option would delete what they keep. The brokers of a cluster
      // need no options, so there a missing one means nothing.
      let canBeRemoved = setting != .topicRetention && !configuration.isClustered
      let wasInForce = earlier == StableHash.of(text: setting.text(in: old))
      if isGiven || (canBeRemoved && wasInForce) { setting.copy(from: configuration.settings, to: &settings) }
    }
    if !configuration.isClustered {
      settings.replicas = 1
    } else if old.replicas == 1 {
      settings.replicas = configuration.settings.replicas
    }
    try settings.planRules(after: shards)
    if settings != old { settings.version += 1 }
  }
}

extension StableHash {
  static func of(text: String) -> UInt64 { Bytes(text).withUnsafeBytes { of($0) } }
}
