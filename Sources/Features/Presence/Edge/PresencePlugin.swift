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
        leftOut.add()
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

/// Counts the members, channels and patterns that were dropped for lack of memory, for a metric and a status notice.
final class LeftOutRows {
  private unowned let edge: EdgeContext
  private var count = 0
  private var lastTime: Instant?

  fileprivate init(_ registry: Registry) {
    edge = registry.edge
    registry.reports.append { [self] in report(to: &$0) }
  }

  func add() {
    count += 1
    lastTime = edge.now
  }

  private func report(to report: inout PluginReport) {
    report.count(
      "tidings_presence_rows_dropped_total",
      "Members, channels and patterns that were not counted or announced for lack of room.", count)
    guard let lastTime, edge.now - lastTime < PluginReport.noticeTime else { return }
    report.notices.append(
      "subscribers, counts and webhooks have missed members or channels, because there was no room for them;"
        + " give the smallest broker more memory")
  }
}
