public import Core
internal import Shard

/// What retention will delete as soon as a restored cluster starts.
///
/// Messages keep their timestamps. With a retention of 1 day, a backup from 3 days ago restores all its messages, and
/// the cluster then serves none of them.
public struct FirstStartExpiry {
  private static let day = TimeSpan.seconds(24 * 3600)

  public let settings: ClusterSettings
  private let rules: RetentionRules
  private let time: WallTime
  private var preview: DeletionPreview
  /// By rule, the time of its oldest message, if that message is too old.
  private var oldest: [Int: WallTime] = [:]

  init(of settings: ClusterSettings, in map: ShardMap, at time: WallTime) {
    self.settings = settings
    self.time = time
    rules = RetentionRules(settings, for: ShardID(0), in: ShardMap(1))
    preview = DeletionPreview(of: settings, restoringInto: map, at: time)
  }

  /// Pass the messages in the order of their times, with their new offsets.
  mutating func add(_ message: RecordView) {
    preview.add(message, now: time)
    guard rules.isTooOld(message, at: time) else { return }
    let rule = rules.index(of: message.topic)
    if oldest[rule] == nil { oldest[rule] = message.time }
  }

  public var messages: UInt64 { preview.deletedMessages(at: time) }

  /// The settings with ages that keep every message for at least one more day.
  public var settingsThatKeepAll: ClusterSettings {
    var longer = settings
    for (rule, published) in oldest {
      let days = (time.milliseconds &- published.milliseconds) / Int64(Self.day.milliseconds) + 2
      // A damaged timestamp can give an age that no `TimeSpan` holds.
      let (nanoseconds, overflows) = Self.day.nanoseconds.multipliedReportingOverflow(by: days)
      let age = overflows ? ClusterSettings.Limits.forever : TimeSpan(nanoseconds: nanoseconds)
      if rule < longer.rules.count, longer.rules[rule].limits.age != nil {
        longer.rules[rule].limits.age = age
      } else {
        longer.retention.age = max(longer.retention.age ?? age, age)
      }
    }
    return longer
  }
}
