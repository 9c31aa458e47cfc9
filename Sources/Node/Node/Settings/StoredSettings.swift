internal import Configuration
internal import Core
internal import Disks
internal import Shard

/// A broker's copy of the settings in its data directory, so that it has them before any shard has a leader.
struct StoredSettings: Equatable {
  var settings: ClusterSettings
  /// For each `Setting`, a digest of its option at the last start as the only broker; 0 if it was not given.
  private var options = Setting.allCases.map { _ in UInt64(0) }

  init(_ settings: ClusterSettings) { self.settings = settings }

  /// Nil if the state has no settings.
  init?(_ state: NodeState) {
    guard let stored = state.settings else { return nil }
    settings = stored
    for (index, digest) in zip(options.indices, state.optionDigests) { options[index] = digest }
  }

  func store(in state: inout NodeState) {
    state.settings = settings
    state.optionDigests = options
  }

  /// Applies the options that have changed since the last start, on a broker that has the only copy of the data. So a
  /// restart with a different option takes effect, and a restart with the same options does not undo
  /// `tidings settings`.
  mutating func obey(_ configuration: NodeConfiguration) {
    let old = settings
    for (index, setting) in Setting.allCases.enumerated() {
      let isGiven = configuration.givenSettings.contains(setting)
      let digest = isGiven ? StableHash.of(text: setting.text(in: configuration.settings)) : 0
      let earlier = exchange(&options[index], with: digest)
      guard earlier != digest else { continue }
      // Leaving out an option must not delete the messages that it was keeping. In a cluster, brokers need no options,
      // so a missing option means nothing there.
      let canBeRemoved =
        !configuration.isClustered && !Self.mayDelete(setting, of: configuration.settings, replacing: old)
      let wasInForce = earlier == StableHash.of(text: setting.text(in: old))
      if isGiven || (canBeRemoved && wasInForce) { setting.copy(from: configuration.settings, to: &settings) }
    }
    if !configuration.isClustered {
      settings.replicas = 1
    } else if old.replicas == 1 {
      settings.replicas = configuration.settings.replicas
    }
    if settings != old { settings.version += 1 }
  }

  private static func mayDelete(_ setting: Setting, of new: ClusterSettings, replacing old: ClusterSettings) -> Bool {
    guard setting == .retention else { return setting == .topicRetention }
    let (forever, new, old) = (ClusterSettings.Limits.forever, new.retention, old.retention)
    return (new.age ?? forever) < (old.age ?? forever) || (new.bytes ?? .max) < (old.bytes ?? .max)
  }
}

extension ClusterSettings {
  func mayKeepLess(than other: ClusterSettings) -> Bool {
    func rules(_ settings: ClusterSettings) -> RetentionRules {
      RetentionRules(settings, for: ShardID(0), in: ShardMap(1))
    }
    return rules(self).mayKeepLess(than: rules(other))
  }
}

extension StableHash {
  static func of(text: String) -> UInt64 { Bytes(text).withUnsafeBytes { of($0) } }
}
