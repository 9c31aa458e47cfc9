import OutgoingHTTP
import Configuration
package import Core
import Linux
import Restore
import Terminal

/// Asks before the options of a standalone node delete messages.
///
/// It counts in the files, because a running node would already let messages expire: under the new options, or under
/// the old settings, which can keep less of other topics.
package enum RetentionQuestion {
  /// Throws if the node must not start.
  package static func ask(
    _ consent: Consent, for new: ClusterSettings, replacing old: ClusterSettings, in path: String
  ) throws {
    let messages: String
    do {
      let count = try countDeletions(by: new, replacing: old, in: path)
      guard count > 0 else { return }
      messages = ValueText.counted(Int(clamping: count), "message")
    } catch {
      messages = "messages, which cannot be counted (\(error))"
    }
    Console.show(warning: "\(Setting.retentionOptions(of: new, against: old)) deletes \(messages)", hint: "")
    let areLost = old.areUnknown
    let keeping = areLost ? "higher limits" : "\(Setting.retentionOptions(of: old, against: new)) as before"
    try consent.require(hint: "accept this with --yes, or start the node with \(keeping)") {
      "Delete the messages? You cannot undo this."
    }
  }

  private static func countDeletions(by new: ClusterSettings, replacing old: ClusterSettings, in path: String) throws
    -> UInt64
  {
    _ = try SystemResources.raiseDescriptorLimit()
    let directory = try SurvivingDirectories([path], target: nil)
    defer { withExtendedLifetime(directory) {} }
    let (shards, map) = try directory.readShards()
    return try SurvivingShard.countDeletions(in: shards, of: map, by: new, replacing: old, at: SystemClock.wall())
  }
}
