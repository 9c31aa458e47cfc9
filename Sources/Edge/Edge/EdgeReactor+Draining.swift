internal import Clocks
public import Core
internal import EdgeKit

extension EdgeReactor {
  /// How long an idle connection stays open while draining. A proxy may not have noticed yet and send one more
  /// request; its response then closes the connection.
  static let idleDrainDelay = TimeSpan.seconds(2)

  /// Asks every client to reconnect to another node, in the way its transport provides. The requests are spread over
  /// `window`, so that the clients do not overload the other nodes.
  public func drain(over window: TimeSpan) {
    isDraining = true
    let clients = connections.keys.compactMap { connections[$0] }
    let busy = clients.filter { !$0.status.isIdle }
    for (index, connection) in busy.enumerated() {
      let delay = TimeSpan(nanoseconds: window.nanoseconds / Int64(busy.count) * Int64(index))
      scheduledDisconnects.append((runningTime + delay, connection.key))
    }
    for connection in clients where connection.status.isIdle {
      scheduledDisconnects.append((runningTime + min(window, Self.idleDrainDelay), connection.key))
    }
    scheduledDisconnects.sort { $0.0 < $1.0 }
    disconnectDue()
  }

  /// Ends draining. Clients that have not been disconnected yet stay.
  public func resume() {
    isDraining = false
    scheduledDisconnects.removeAll()
  }

  /// Disconnects the clients whose time has come.
  func disconnectDue() {
    let now = runningTime
    let due = scheduledDisconnects.prefix { $0.0 <= now }
    scheduledDisconnects.removeFirst(due.count)
    jobs.forEach(due.map(\.1)) { [unowned self] key in
      guard isDraining, let connection = connections[key], !connection.isClosed else { return }
      connection.noteDisconnect(.draining)
      connection.notify(.drain)
    }
    if let first = scheduledDisconnects.first {
      _ = host.schedule(TimerKey(PollToken(kind: Self.drainTimer).rawValue), at: first.0)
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

  /// Closes all connections immediately.
  public func closeAll() {
    // Features treat these clients like those that were asked to reconnect to another node.
    isDraining = true
    for key in connections.keys { if let connection = connections[key] { close(connection) } }
  }
}
