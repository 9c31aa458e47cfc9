internal import Clocks
public import Core
internal import EdgeKit

extension EdgeLoop {
  /// How long an idle connection stays open while draining. A proxy may not have noticed yet and send one more
  /// request; its response then closes the connection.
  static let idleDrainDelay = TimeSpan.seconds(2)

  /// Asks every client to reconnect to another node, in the way its transport provides. The requests are spread over
  /// `window`, so that the clients do not overload the other nodes.
  public func drain(over window: TimeSpan) {
    isDraining = true
    let began = runningTime
    var (busy, idle) = ([SlotKey](), [SlotKey]())
    jobs.forEach(clientSlots) { [unowned self] slot in
      guard let connection = connections[slot: slot] else { return }
      if connection.status.isIdle { idle.append(connection.key) } else { busy.append(connection.key) }
    } then: { [unowned self] in
      guard isDraining else { return }
      let interval = TimeSpan(nanoseconds: window.nanoseconds / Int64(max(1, busy.count)))
      scheduledDisconnects += [
        DisconnectSchedule(clients: busy[...], next: began, interval: interval),
        DisconnectSchedule(clients: idle[...], next: began + min(window, Self.idleDrainDelay), interval: .zero),
      ]
      disconnectDue()
    }
  }

  /// Ends draining. Clients that have not been disconnected yet stay.
  public func resume() {
    isDraining = false
    scheduledDisconnects.removeAll()
  }

  /// Disconnects the clients whose time has come.
  func disconnectDue() {
    let now = runningTime
    var due: [SlotKey] = []
    for index in scheduledDisconnects.indices { scheduledDisconnects[index].moveDue(at: now, into: &due) }
    scheduledDisconnects.removeAll { $0.clients.isEmpty }
    jobs.forEach(due) { [unowned self] key in
      guard isDraining, let connection = connections[key], !connection.isClosed else { return }
      connection.noteDisconnect(.draining)
      connection.notify(.drain)
    }
    if let next = scheduledDisconnects.map(\.next).min() {
      _ = host.schedule(TimerKey(PollToken(kind: Self.drainTimer).rawValue), at: next)
    }
  }

  /// Closes all connections, a few in each turn. Thousands remain if the clients have ignored the request to reconnect.
  public func closeAll(then finish: @escaping () -> Void) {
    isDraining = true
    jobs.forEach(connections.keys) { [unowned self] key in
      if let connection = connections[key] { close(connection) }
    } then: { [unowned self] in
      // An HTTP/2 client can have opened another stream meanwhile.
      closeAll()
      finish()
    }
  }

  /// Refuses all clients with this reason, or with nil accepts them again. Connected clients are closed in this turn,
  /// however many they are, because the next message may be private.
  public func lockOutClients(because reason: String?) {
    lockout = reason
    guard reason != nil else { return }
    for key in connections.keys {
      guard let connection = connections[key], !connection.traits.contains(.isOfNode) else { continue }
      connection.noteDisconnect(.accessRevoked)
      close(connection)
    }
  }

  /// Closes all connections immediately.
  public func closeAll() {
    // Features treat these clients like those that were asked to reconnect to another node.
    isDraining = true
    for key in connections.keys { if let connection = connections[key] { close(connection) } }
  }
}

/// Clients that are asked to reconnect one after the other.
struct DisconnectSchedule {
  var clients: ArraySlice<SlotKey>
  var next: RunningInstant
  let interval: TimeSpan

  mutating func moveDue(at now: RunningInstant, into due: inout [SlotKey]) {
    while next <= now, let client = clients.popFirst() {
      due.append(client)
      next = next + interval
    }
  }
}
