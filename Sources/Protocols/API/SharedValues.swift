internal import Core
internal import EdgeKit

/// The current values that are being sent to clients, so that a value that is requested again is not stored twice.
///
/// The shards of the same node lend their memory anyway. An edge without shards receives a new copy with each reply.
struct SharedValues {
  private struct Entry { weak var body: SharedBody? }
  private var entries: [Position: Entry] = [:]

  var count: Int { entries.count }

  /// Returns the body at `position`: the shared one if there is one, otherwise a new one with `bytes`.
  mutating func body(at position: Position, _ bytes: Bytes) -> SharedBody {
    if let body = entries[position]?.body { return body }
    let body = SharedBody(bytes)
    entries[position] = Entry(body: body)
    return body
  }

  /// Removes values that are no longer being sent.
  mutating func removeUnused() {
    if !entries.isEmpty { entries = entries.filter { $0.value.body != nil } }
  }
}
