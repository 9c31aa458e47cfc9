import Foundation

/// How current a subscription or a state is, for a banner such as "Connecting…".
public enum ConnectionState: Sendable {
  /// There is no connection, and the client is trying to get one.
  case connecting
  /// Messages that the client has missed are arriving.
  case catchingUp
  /// New messages arrive as they are published.
  case live
  /// The subscription or the state has ended.
  case closed
}

/// Shows the connection state of one reader to any number of tasks.
final class ConnectionReports: Sendable {
  private let shared = Locked((state: ConnectionState.connecting, loops: [UUID: Loop]()))

  private typealias Loop = AsyncStream<ConnectionState>.Continuation

  var current: ConnectionState { shared.withLock { $0.state } }

  /// The present state, and then each change.
  var all: AsyncStream<ConnectionState> {
    let (states, loop) = AsyncStream.makeStream(of: ConnectionState.self)
    let id = UUID()
    let isClosed = shared.withLock {
      loop.yield($0.state)
      $0.loops[id] = loop
      return $0.state == .closed
    }
    loop.onTermination = { [shared] _ in shared.withLock { $0.loops[id] = nil } }
    if isClosed { loop.finish() }
    return states
  }

  /// Only the reader calls this, so the changes stay in order.
  func report(_ state: ConnectionState) {
    let loops = shared.withLock { shared -> [Loop] in
      guard shared.state != state, shared.state != .closed else { return [] }
      shared.state = state
      return Array(shared.loops.values)
    }
    for loop in loops {
      loop.yield(state)
      if state == .closed { loop.finish() }
    }
  }
}
