internal import Core
public import EdgeKit
internal import ShardAPI

/// Offers `PresenceService`, `RosterService` and `SubscriberCountService` to the protocols.
public struct PresencePlugin: Plugin {
  public init() {}

  public func install(in registry: Registry) {
    let leftOut = LeftOutRows(registry)
    let reporter = HoldingReporter(registry)
    let listings = Listings(registry.edge)
    let publisher = RosterPublisher(registry, leftOut)
    let presence = registry.add(PresenceService(registry, reporter))
    let rosters = registry.add(RosterService(registry, reporter, listings))
    rosters.announcers[PresenceEvents.announcer] = PresenceEvents.message
    let counts = registry.add(SubscriberCountService(registry, reporter, listings))
    reporter.reported = { [unowned presence] row, rejection in
      // Members and watchers are told about a rejection. The other protocols have no way to report it.
      if row.kind.grace == .members {
        presence.reported(row, rejectedFor: rejection)
      } else if rejection != nil {
        leftOut.add(.memory)
      }
    }
    registry.receive[.feature(.presence)] = { reply in
      if let answer = FeatureAnswer<PresenceAnswer>(reply) {
        if !counts.receive(answer), !reporter.receive(answer) { listings.receive(answer) }
      } else if case .published(_, let results) = reply {
        results.forEach(publisher.receive)
      } else {
        switch reply.pushed(as: PresencePush.self)?.value {
        case .change(let change): presence.receive(change)
        case .round(let changes): publisher.publish(changes, of: reply.shard, with: rosters.announcers)
        case nil: return false
        }
      }
      return true
    }
  }
}

extension EdgeCommands {
  func makePresenceTicket() -> Ticket { Ticket(.feature(.presence), requestNumbers.next()) }
}

/// Counts the members, channels and patterns that were dropped, for a metric and a status notice.
final class LeftOutRows {
  enum Cause: CaseIterable {
    case memory
    /// Presence events or announcements have used up their part of the retention. All users share that part, so the
    /// member whose event was dropped is rarely the one to blame.
    case sizeLimit

    fileprivate var notice: String {
      switch self {
      case .memory:
        "subscribers, counts and webhooks have missed members or channels, because there was no room for them;"
          + " give the smallest broker more memory"
      case .sizeLimit:
        "subscribers and webhooks have missed joins and leaves, because these events have reached their size limit;"
          + " limit each user with a line such as 'users writes 10MiB/day' in the access rules, or raise the size in"
          + " the setting 'retention'"
      }
    }
  }

  private unowned let edge: EdgeContext
  private var count = 0
  /// For lookups only.
  private var lastTimes: [Cause: Instant] = [:]

  fileprivate init(_ registry: Registry) {
    edge = registry.edge
    registry.reports.append { [self] in report(to: &$0) }
  }

  func add(_ cause: Cause) {
    count += 1
    lastTimes[cause] = edge.now
  }

  private func report(to report: inout PluginReport) {
    report.count(
      "tidings_presence_rows_dropped_total",
      "Members, channels and patterns that were not counted or announced for lack of room.", count)
    for cause in Cause.allCases {
      if let time = lastTimes[cause], edge.now - time < PluginReport.noticeTime { report.notices.append(cause.notice) }
    }
  }
}
