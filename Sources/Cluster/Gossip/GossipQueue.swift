internal import Core

/// Membership updates to forward, at most one per member. Those sent least often come first, and of these the newest.
/// Each update is removed after it was sent a given number of times.
struct GossipQueue: Sendable {
  private struct Update: Sendable {
    let subject: NodeID
    let sequence: UInt64
    /// The encoded claim.
    let bytes: Bytes
    var timesSent = 0

    static func isBefore(_ a: Update, _ b: Update) -> Bool {
      a.timesSent != b.timesSent ? a.timesSent < b.timesSent : a.sequence > b.sequence
    }
  }

  private var updates: [Update] = []
  private var nextSequence: UInt64 = 0

  var count: Int { updates.count }
  var isEmpty: Bool { updates.isEmpty }

  func hasUpdate(about subject: NodeID) -> Bool { updates.contains { $0.subject == subject } }

  /// Adds an update and removes the previous one about the same member.
  mutating func add(_ bytes: Bytes, about subject: NodeID) {
    updates.removeAll { $0.subject == subject }
    updates.insert(Update(subject: subject, sequence: nextSequence, bytes: bytes), at: 0)
    nextSequence += 1
  }

  /// Appends updates while the buffer stays within `limit` bytes, and returns how many. O(number of updates).
  mutating func appendUpdates(into buffer: inout ByteBuffer, limit: Int, sendLimit times: Int) -> Int {
    guard !updates.isEmpty else { return 0 }
    var sent: [Update] = []
    var unsent: [Update] = []
    for update in updates {
      guard limit - buffer.count >= GossipFrame.minimumClaimLength, update.bytes.count <= limit - buffer.count else {
        unsent.append(update)
        continue
      }
      buffer.append(update.bytes)
      var update = update
      update.timesSent += 1
      sent.append(update)
    }
    merge(sent, unsent, sendLimit: times)
    return sent.count
  }

  /// Merges the sent and the unsent updates back into one sorted list. Both lists are sorted, and sending changes all
  /// counts by one, so no sort is needed.
  private mutating func merge(_ sent: [Update], _ unsent: [Update], sendLimit times: Int) {
    updates.removeAll(keepingCapacity: true)
    var a = 0
    var b = 0
    while a < sent.count || b < unsent.count {
      if a < sent.count, b == unsent.count || Update.isBefore(sent[a], unsent[b]) {
        if sent[a].timesSent < times { updates.append(sent[a]) }
        a += 1
      } else {
        if unsent[b].timesSent < times { updates.append(unsent[b]) }
        b += 1
      }
    }
  }
}
