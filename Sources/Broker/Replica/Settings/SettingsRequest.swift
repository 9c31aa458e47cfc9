public import Core
public import ShardAPI

/// A request about the settings of the cluster, for the leader of a shard.
public enum SettingsRequest: FeatureValue {
  case read
  /// Counts the messages of the shard that these settings and their planned splits would delete.
  case preview(ClusterSettings)
  /// Changes the settings. Send it only to `shard`. If another change already has this version, nothing changes, and
  /// the answer contains the other settings.
  case change(ClusterSettings)
  /// These two change the `BackupRecord`. Send them only to `shard`.
  case reportBackup(BackupRecord.Report)
  case endBackup

  /// The shard whose log orders all changes of the settings. Every cluster has shard 0.
  public static let shard = ShardID(0)
  public static let feature = FeatureTag(254)
  public static let blanks: [Self] = [.read, .preview(.blank), .change(.blank), .reportBackup(.blank), .endBackup]

  public var home: RequestHome? { .sameShard }
  public var requiredAccess: RequiredAccess { if case .reportBackup = self { .backup } else { .admin } }

  public func coded(by c: Coder) -> Self {
    switch self {
    case .read: c.kind(0, .read)
    case .preview(let settings): c.kind(1, .preview(c.value(settings)))
    case .change(let settings): c.kind(2, .change(c.value(settings)))
    case .reportBackup(let report): c.kind(3, .reportBackup(c.value(report)))
    case .endBackup: c.kind(4, .endBackup)
    }
  }
}

/// The leader's answer to a `SettingsRequest`.
public struct SettingsAnswer: FeatureValue {
  public static let feature = SettingsRequest.feature
  public static let blanks = [SettingsAnswer(settings: .blank)]

  /// The settings in force after the request.
  public let settings: ClusterSettings
  /// The result of `preview`. Nil means that counting has not finished; repeat the request to continue.
  public var deletedMessages: UInt64?

  public func coded(by c: Coder) -> Self {
    Self(settings: c.value(settings), deletedMessages: c.optional(deletedMessages, blank: 0) { c.number($0) })
  }
}
