internal import Access
internal import Clocks
internal import Core
internal import EdgeKit
internal import ShardAPI

/// Reports to the shard when one event loop has last seen each device. It keeps at most one sighting of each device,
/// and has at most one request in flight.
final class SightingReporter {
  /// Sightings are collected for this time, so that a fleet that reconnects needs few entries of the log.
  private static let delay = TimeSpan.milliseconds(250)
  /// A device that only makes HTTP requests is reported once in this many seconds.
  private static let requestInterval = 300
  /// A node that is killed reports no disconnects. So devices that stay connected are reported again after this many
  /// seconds.
  private static let connectedInterval = 3600
  /// About the size of a sighting in the log, without its texts.
  private static let baseBytes = 96
  /// Even with the longest texts, a request stays small.
  private static let rowsPerRequest = 250

  private unowned let edge: EdgeContext
  private let visits: ClientVisits
  private var timer: TimerKey!
  /// The names of `waiting`, oldest first.
  private var order = Queue<Bytes>()
  private var waiting: [Bytes: Sighting] = [:]
  /// The devices that were seen in the current `requestInterval`.
  private var recent: Set<Bytes> = []
  /// Whether the timer runs, or a request is on its way.
  private var isBusy = false
  private var seconds = 0

  init(_ registry: Registry) {
    edge = registry.edge
    visits = ClientVisits(registry)
    timer = registry.addTimer { [unowned self] in send() }
    registry.everySecond.append { [unowned self] in countSecond() }
    registry.deviceSignedIn = { [unowned self] client in
      // Other protocols can still refuse the client. They report it when it is connected.
      if let name = client.access.publicName, !recent.contains(name), client.session.profile.transport.name == "http" {
        note(client)
      }
    }
    registry.clientChanged.append { [unowned self] client, change in
      if case .disconnected(let reason) = change { note(client, reason) } else { note(client) }
    }
    registry.receive[.feature(Sighting.feature)] = { [unowned self] reply in
      // A shard that refuses sightings has no room, which the status reports. The devices then keep their earlier
      // times.
      guard FeatureAnswer<ListAnswer<Sighting>>(reply) != nil else { return false }
      isBusy = false
      scheduleSending()
      return true
    }
  }

  private func note(_ client: Client, _ reason: DisconnectReason? = nil) {
    guard client.access.identity.isDevice, let name = client.access.publicName else { return }
    var connection = ConnectionFacts(client)
    // A will ends with its connection.
    connection.terms?.will = nil
    // This clock can be behind that of the shard, and a time before the creation would mean an earlier device.
    let time = max(edge.wallTime, edge.accessControl?.policy.stored.devices?[name]?.created ?? edge.wallTime)
    let sighting = Sighting(name: name, time: time, connection: connection, reason: reason?.rawValue ?? "")
    recent.insert(name)
    guard waiting.updateValue(sighting, forKey: name) == nil else { return }
    order.append(name)
    client.account.charge(
      messages: 0, bytes: Self.baseBytes + name.count + connection.clientID.count, at: edge.now)
    scheduleSending()
  }

  private func countSecond() {
    seconds += 1
    if seconds.isMultiple(of: Self.requestInterval) { recent = [] }
    guard seconds.isMultiple(of: Self.connectedInterval), edge.isAccessEnforced else { return }
    visits.visit { [self] client in
      if client.connectedAt != nil { note(client) }
      return true
    } then: {
    }
  }

  private func scheduleSending() {
    guard !isBusy, !waiting.isEmpty else { return }
    isBusy = true
    edge.schedule(timer, after: waiting.count < Self.rowsPerRequest ? Self.delay : .zero)
  }

  private func send() {
    let devices = edge.accessControl?.policy.stored.devices
    var sightings: [Sighting] = []
    for _ in 0..<min(order.count, Self.rowsPerRequest) {
      // Deleting a device disconnects it, which must not leave a row behind.
      if let sighting = waiting.removeValue(forKey: order.removeFirst()), devices?[sighting.name] != nil {
        sightings.append(sighting)
      }
    }
    guard !sightings.isEmpty else {
      isBusy = false
      return scheduleSending()
    }
    let request = FeatureRequest(ListOperation<Sighting>.change(.record(sightings)), .repeated)
    // `note` has charged the devices.
    edge.ask(
      ListLimits.shard, Ticket(.feature(Sighting.feature), edge.requestNumbers.next()), .feature(request), paidBy: .node
    )
  }
}
