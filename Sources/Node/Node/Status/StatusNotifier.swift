internal import Core
internal import Replica

/// Decides when to send a new status to its subscribers before the next full second: soon after a change, but only once
/// for several changes that happen together.
struct StatusNotifier {
  /// The minimum time between two such updates.
  static let minimumInterval = TimeSpan.milliseconds(250)

  private var handledChanges: UInt64 = 0
  private var handledPushes: UInt64 = 0
  private var lastUpdateAt: Instant
  private var isUpdating = false

  init(at now: Instant) { lastUpdateAt = now }

  /// Whether there are changes that were not sent yet, and the minimum time has passed. If so, an update begins.
  mutating func beginUpdateIfDue(changeCount count: UInt64, at now: Instant) -> Bool {
    guard count != handledChanges, now - lastUpdateAt >= Self.minimumInterval else { return false }
    handledChanges = count
    lastUpdateAt = now
    isUpdating = true
    return true
  }

  /// Ends the update, because the other nodes have received the new status. True only if one was in progress.
  mutating func finishUpdate() -> Bool {
    defer { isUpdating = false }
    return isUpdating
  }

  mutating func hasNewPush(pushCount count: UInt64) -> Bool {
    defer { handledPushes = count }
    return count != handledPushes
  }
}

extension ReplicaFact {
  /// Whether this changes more in the status than its numbers.
  var changesStatus: Bool {
    switch self {
    case .becameLeader, .steppedDown, .leaderChanged, .membershipChanged, .journalFailed, .damaged, .unreadable,
      .outdated, .full, .spaceAvailable, .rebuilding, .snapshotDamaged, .snapshotReplaced, .readFailed,
      .repaired, .disputed, .diverged, .leaderContradictsItself:
      true
    case .opened, .membersUnreachable, .snapshotWritten, .snapshotRefused, .trimmed, .erased, .snapshotInstalled,
      .closed, .settingsLearned, .mapLearned:
      false
    }
  }
}
