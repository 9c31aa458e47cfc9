import OutgoingHTTP
import Configuration
import Core
import Restore
import Terminal

/// Tells the operator what a restored cluster will do when it starts, while there is still time to prevent it.
enum FirstStartNotes {
  static func show(for restoration: Restoration) {
    // The operator has already agreed to `deletedMessages`.
    if let expiry = restoration.firstStart, expiry.messages > restoration.deletedMessages { show(expiry) }
    let (held, posting) = restoration.webhookCounts
    if held > 0 {
      Console.printNotice(
        "\(ValueText.counted(held, "webhook")) will post nothing until you run 'tidings webhooks release --all'")
    }
    if posting > 0 {
      Console.show(
        warning: "\(ValueText.counted(posting, "webhook")) will post as soon as the cluster starts",
        hint: "for a trial, restore again with --copy NAME")
    }
  }

  /// `old` is nil if the cluster had no name, or the backup lacks it.
  static func showIdentity(of path: String, copyName: String?, from old: String?) {
    let original = old.map { "the cluster '\($0)'" } ?? "the old cluster"
    let role = copyName.map { "is a copy of \(original), named '\($0)'" } ?? "replaces \(original)"
    let advice = (copyName ?? old).map { "; in a cluster, give all nodes --cluster-name \($0)" } ?? ""
    Console.printNotice("\(path) \(role)\(advice)")
  }

  private static func show(_ expiry: FirstStartExpiry) {
    let longer = Setting.retentionOptions(of: expiry.settingsThatKeepAll, against: expiry.settings)
    Console.show(
      warning:
        "retention will delete \(ValueText.counted(Int(clamping: expiry.messages), "message")) at the first start",
      hint: longer.isEmpty
        ? "to keep them, start the node with a higher size in --retention or --topic-retention"
        : "to keep the messages that are too old, start the node with \(longer)")
  }
}
