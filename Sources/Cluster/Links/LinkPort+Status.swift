public import Core
internal import Hosting
internal import Wire

extension LinkPort {
  /// The status of all outgoing and incoming links, sorted by node.
  public var status: [LinkStatus] {
    var rows: [LinkStatus] = []
    for key in dials.keys {
      guard let dial = dials[key] else { continue }
      let connection = dial.connection.flatMap { connections[$0] }
      rows.append(
        LinkStatus(
          node: dial.node, address: dial.address, dialled: true, state: state(of: connection),
          roundTrip: connection?.roundTrip, queuedBytes: connection?.queuedBytes ?? 0,
          linkedSince: connection?.linkedSince, failures: dial.failures,
          problem: dial.problem))
    }
    for (node, key) in incoming {
      guard let connection = connections[key] else { continue }
      rows.append(
        LinkStatus(
          node: node, address: connection.address, dialled: false, state: .linked, roundTrip: nil,
          queuedBytes: connection.queuedBytes, linkedSince: connection.linkedSince, failures: 0, problem: nil))
    }
    return rows.sorted { ($0.node, $0.dialled ? 0 : 1) < ($1.node, $1.dialled ? 0 : 1) }
  }

  /// The names of the nodes for which live messages or answers have been waiting for this time, sorted.
  public func nodes(waitingFor span: TimeSpan) -> [String] {
    incoming.values.compactMap { connections[$0] }.filter { $0.liveWait(at: now) >= span }.compactMap(\.hello?.name)
      .sorted()
  }

  private func state(of connection: LinkConnection?) -> LinkStatus.State {
    switch connection?.phase {
    case .connecting: .connecting
    case .handshake, .greeting: .greeting
    case .linked: .linked
    case .finishing, nil: .waiting
    }
  }
}

extension LinkConnection {
  func markLiveLane(at now: RunningInstant) {
    guard let removed = channel?.removed(.live), let queued = channel?.queued(.live) else { return }
    liveMarks.removeAll { $0.end <= removed }
    if queued > 0, liveMarks.last?.end != removed + queued { liveMarks.append((removed + queued, now)) }
  }

  fileprivate func liveWait(at now: RunningInstant) -> TimeSpan {
    guard let removed = channel?.removed(.live) else { return .zero }
    return liveMarks.first { $0.end > removed }.map { now - $0.time } ?? .zero
  }

  var queuedBytes: Int {
    guard channel != nil else { return 0 }
    return channel!.queuedBytes() + unsent
  }
}
