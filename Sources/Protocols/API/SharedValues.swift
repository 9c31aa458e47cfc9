internal import Core
internal import EdgeKit

/// Shares the bodies of retained messages that are being sent, so that many clients reading the same one hold only one
/// copy.
///
/// This matters on an edge without shards, which receives a new copy with each reply. Local shards share their memory
/// anyway.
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
