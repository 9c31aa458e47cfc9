internal import Core
internal import EdgeKit

/// Ends the reads of clients that have closed their sending side.
///
/// TCP does not tell a client that has gone from one that has sent its request and still waits for the response. A write
/// would show it, but a poll or a history writes nothing until it has read everything, which can be gigabytes. So such a
/// client gets one to two seconds, and is then closed if the edge still reads for it.
struct HalfClosedClients {
  private var recent: [SlotKey] = []
  private var overdue: [SlotKey] = []
  /// For lookups only.
  private var known: Set<SlotKey> = []

  mutating func add(_ key: SlotKey) { if known.insert(key).inserted { recent.append(key) } }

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
    guard let questions = extras?.questions else { return false }
    return (0..<questions.count).contains { questions[$0].isRead }
  }
}
