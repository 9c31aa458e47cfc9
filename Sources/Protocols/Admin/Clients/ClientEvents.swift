internal import Access
internal import Clocks
internal import Core
internal import EdgeKit
internal import JSON

/// Publishes the connects and disconnects of one event loop for administrators, and counts the disconnects by reason.
final class ClientEvents {
  enum Mode: String, CaseIterable {
    /// The events are unstored, so clients that only connect cannot fill a disk, or displace the messages of others.
    case live
    case stored, off
  }

  /// After a burst, this many events per second are published. The others are only counted.
  private static let burst = 10_000
  private static let perSecond = 1000
  /// Events are collected for this time. Published at once, an event would count as its client's message, and the next
  /// one would wait for it.
  private static let delay = TimeSpan.milliseconds(10)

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
    registry.everySecond.append(refill)
    registry.reports.append(report)
  }

  private func handle(_ client: Client, _ change: ClientChange) {
    let reason: DisconnectReason? = if case .disconnected(let reason) = change { reason } else { nil }
    if let reason { disconnects[reason, default: 0] += 1 }
    guard mode != .off else { return }
    guard allowance > 0 else { return skipped += 1 }
    allowance -= 1
    add(reason == nil ? "connected" : "disconnected") { json in
      directory.identify(client, in: &json)
      if let reason { json.member("reason", reason.rawValue) }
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
