internal import Access
internal import Clocks
internal import Core
internal import EdgeKit
internal import JSON
internal import Reading
internal import ShardAPI

/// Publishes the connects and disconnects of one event loop for administrators, and counts the disconnects by reason.
///
/// Stored events also say what each connection has subscribed to, and how far it was sent. So an operator can find out
/// afterwards why a client has not received a message.
final class ClientEvents {
  enum Mode: String, CaseIterable {
    /// The events are unstored, so clients that only connect cannot fill a disk, or evict the messages of others.
    case live
    case stored, off
  }

  /// After a burst, this many events per second are published. The others are only counted.
  private static let burst = 10_000
  private static let perSecond = 1000
  /// Events are collected for this time. Published at once, an event would count as its client's message, and the next
  /// one would wait for it.
  private static let delay = TimeSpan.milliseconds(10)

  /// A subscription with more filters gets several events, so that each stays small.
  private static let filtersPerEvent = 32

  private unowned let edge: EdgeContext
  private let authority: any NodeAuthority
  private let mode: Mode
  private let directory: ClientDirectory
  private var timer: TimerKey!
  private var waiting: [(type: String, json: Bytes)] = []
  private var allowance = ClientEvents.burst
  /// Since the last event `skipped`.
  private var skipped = 0
  private var disconnects: [DisconnectReason: Int] = [:]

  init(_ registry: Registry, _ mode: Mode, _ directory: ClientDirectory) {
    edge = registry.edge
    authority = registry.actAsNode()
    self.mode = mode
    self.directory = directory
    timer = registry.addTimer(publish)
    registry.clientChanged.append(handle)
    if mode == .stored { registry.subscriptionChanged = record }
    registry.everySecond.append(refill)
    registry.reports.append(report)
  }

  private func handle(_ client: Client, _ change: ClientChange) {
    let reason: DisconnectReason? = if case .disconnected(let reason) = change { reason } else { nil }
    if let reason { disconnects[reason, default: 0] += 1 }
    guard mode != .off else { return }
    add(reason == nil ? "connected" : "disconnected", of: client) { json in
      guard let reason else { return }
      json.member("reason", reason.rawValue)
      guard mode == .stored else { return }
      json.array("sent", of: edge.administration.sentPositions(of: client).map(\.description))
      json.member("unsentBytes", client.output.pendingBytes)
    }
  }

  private func record(_ client: Client, _ change: SubscriptionChange) {
    switch change {
    case .started(let filters, let start, let isResumed):
      add("subscribed", of: client, filters) { json in
        json.array("start", of: start.map(\.description))
        json.member("resumed", isResumed)
      }
    case .ended(let filters, let sent):
      add("unsubscribed", of: client, filters) { $0.array("sent", of: sent.map(\.description)) }
    case .gap(let gap):
      add("gap", of: client, gap.filters) { json in
        json.member("reason", gap.reason.rawValue)
        guard let lost = gap.shardGap else { return }
        json.member("from", Position(lost.shard, lost.gap.from).description)
        json.member("to", Position(lost.shard, lost.gap.to).description)
      }
    }
  }

  private func add(_ type: String, of client: Client, _ filters: [Filter], _ fields: (inout JSONBuilder) -> Void) {
    for first in stride(from: 0, to: filters.count, by: Self.filtersPerEvent) {
      add(type, of: client) { json in
        json.array("filters", of: filters[first...].prefix(Self.filtersPerEvent).map(\.description))
        fields(&json)
      }
    }
  }

  private func add(_ type: String, of client: Client, _ fields: (inout JSONBuilder) -> Void) {
    guard allowance > 0 else { return skipped += 1 }
    allowance -= 1
    add(type) { json in
      directory.identify(client, in: &json)
      fields(&json)
    }
  }

  private func refill() {
    allowance = min(Self.burst, allowance + Self.perSecond)
    guard skipped > 0 else { return }
    add("skipped") { json in
      json.member("node", edge.settings.nodeName)
      json.member("count", exchange(&skipped, with: 0))
    }
  }

  /// The type is in the payload too, because MQTT 3.1.1 and Redis have no other place for it.
  private func add(_ type: String, _ fields: (inout JSONBuilder) -> Void) {
    if waiting.isEmpty { edge.schedule(timer, after: Self.delay) }
    let json = Bytes.object { json in
      json.member("event", type)
      fields(&json)
    }
    waiting.append((type, json))
  }

  private func publish() {
    for (type, json) in exchange(&waiting, with: []) {
      authority.publishEvent(type, on: AccessEvent.clientsTopic, json, isStored: mode == .stored)
    }
  }

  private func report(_ report: inout PluginReport) {
    for reason in DisconnectReason.allCases {
      report.count(
        "tidings_disconnects_total", "Clients that have disconnected.", disconnects[reason] ?? 0,
        label: ("reason", reason.rawValue))
    }
  }
}
