import Client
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
  /// Returns false if the node must not start.
  package static func accepts(_ new: ClusterSettings, replacing old: ClusterSettings, in path: String) -> Bool {
    let count: UInt64
    do { count = try countDeletions(by: new, replacing: old, in: path) } catch {
      return ask(about: "messages, which cannot be counted (\(error))", by: new, replacing: old)
    }
    return count == 0 || ask(about: ValueText.counted(Int(clamping: count), "message"), by: new, replacing: old)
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

  private static func ask(about messages: String, by new: ClusterSettings, replacing old: ClusterSettings) -> Bool {
    Console.show(warning: "\(Setting.retentionOptions(of: new, against: old)) deletes \(messages)", hint: "")
    if Console.isInteractive, Console.confirm("Delete the messages? You cannot undo this.") { return true }
    let areLost = old.version == ClusterSettings.unknown.version
    let keeping = areLost ? "higher limits" : "\(Setting.retentionOptions(of: old, against: new)) as before"
    Console.show(problem: "nothing was changed", hint: "accept this with --yes, or start the node with \(keeping)")
    return false
  }
}
