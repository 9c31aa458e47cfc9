internal import Core
internal import EdgeKit

/// Ends the reads of clients that have closed their sending side.
///
/// TCP does not tell a client that has gone from one that has sent its request and still waits for the response. A write
/// would show it, but a poll or a history writes nothing until it has read everything, which can be gigabytes. So such a
/// client gets one to two seconds, and is then closed if the edge still reads for it. A long-poll needs no such time: its
/// protocol answers at `ClientEvent.peerShutDown`.
struct HalfClosedClients {
  private var recent: [SlotKey] = []
  private var overdue: [SlotKey] = []
  /// For lookups only.
  private var known: Set<SlotKey> = []

  /// Returns false if the client is known already.
  mutating func add(_ key: SlotKey) -> Bool {
    guard known.insert(key).inserted else { return false }
    recent.append(key)
    return true
  }

  /// Call this once a second. Returns the connections to close.
  mutating func removeReading(_ find: (SlotKey) -> Connection?) -> [Connection] {
    var reading: [Connection] = []
    var remaining = exchange(&recent, with: [])
    for key in overdue {
      guard let connection = find(key), !connection.isClosed else {
        known.remove(key)
        continue
      }
      if connection.awaitsRead { reading.append(connection) }
      remaining.append(key)
    }
    overdue = remaining
    return reading
  }
}

extension Connection {
  fileprivate var awaitsRead: Bool {
    if reader?.poll != nil { return true }
    // A read can end with a write, such as the acknowledgement of a consumer. The client must learn its result.
    guard let questions = extras?.questions, !questions.isEmpty else { return status.awaitsRead }
    return (0..<questions.count).contains { questions[$0].isRead }
  }

  /// Tells the protocol that the client has closed its sending side, after the protocol's current work.
  func announceShutdown() {
    guard acceptsProtocol else { return }
    edge.jobs.start { [unowned edge, key] in
      edge.connections[key]?.notify(.peerShutDown)
      return false
    }
  }
}
