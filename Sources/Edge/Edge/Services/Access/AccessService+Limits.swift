internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

/// A client that has stored a message without any limit on its bytes.
struct UnlimitedPublish {
  let account: String
  let topic: String
  let at: Instant
  /// Other rules or settings may have given the client a limit since.
  let rulesVersion: Int
  let settingsVersion: UInt64
}

/// Tells the operator when the log is not protected. Tokens, grants and devices can allow publishing without any rule,
/// so the rules alone do not show that.
extension AccessService {
  @inline(never) func noteUnlimitedPublish(to topic: RawSpan, by connection: Connection) {
    guard recentUnlimitedPublish == nil else { return }
    let settings = edge.clusterSettings
    let isBounded = topic.withUnsafeBytes { name in
      settings.isUnstored(name) || settings.rules.first { $0.filter.matches(name) }?.limits.bytesPerUser != nil
    }
    guard !isBounded else { return }
    unlimitedPublish = UnlimitedPublish(
      account: connection.access.accounts.first?.account ?? "", topic: Bytes(copying: topic).text, at: now,
      rulesVersion: rulesVersion.ofFiles, settingsVersion: settings.version)
  }

  private var recentUnlimitedPublish: UnlimitedPublish? {
    guard let last = unlimitedPublish, now - last.at < PluginReport.noticeTime,
      last.rulesVersion == rulesVersion.ofFiles, last.settingsVersion == edge.clusterSettings.version
    else { return nil }
    return last
  }

  func addLimitNotice(to report: inout PluginReport) {
    if let warning = control?.policy.missingLimits(under: edge.clusterSettings).first {
      report.notices.append("\(warning.problem); \(warning.hint)")
    } else if let last = recentUnlimitedPublish {
      report.notices.append(
        "\(last.account) has published to \(last.topic) without a limit on its bytes, so it can evict the history of all"
          + " others; add a line such as 'users writes 10MiB/day' to the access rules, or 'users writes unlimited' if you"
          + " trust all users")
    }
  }
}
