internal import Access
internal import Core
internal import EdgeKit
internal import ShardAPI

/// A client that has stored a message without any limit on its bytes.
struct UnlimitedPublish {
  /// Who did what, and why that is dangerous.
  let problem: String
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
    note("has published to \(Bytes(copying: topic).text)", "evict the history of all others", by: connection)
  }

  fileprivate func note(_ action: @autoclosure () -> String, _ danger: String, by connection: Connection) {
    guard recentUnlimitedPublish == nil else { return }
    let account = connection.access.accounts.first?.account ?? ""
    unlimitedPublish = UnlimitedPublish(
      problem: "\(account) \(action()) without a limit on its bytes, so it can \(danger)", at: now,
      rulesVersion: rulesVersion.ofFiles, settingsVersion: edge.clusterSettings.version)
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
        "\(last.problem); add a line such as 'users writes 10MiB/day' to the access rules, or 'users writes unlimited' if"
          + " you trust all users")
    }
  }
}

extension Connection {
  func noteIndirectWrite(_ action: @autoclosure () -> String, danger: String) {
    if access.lacksWritesRule { edge.access.note(action(), danger, by: self) }
  }
}
