internal import Core

/// Searches one segment's topic index for the newest rows of a topic up to an offset.
///
/// The result is only a hint. The reader follows the links between the records, and asks again for any record that is
/// missing, so a mistake here would only cost time.
struct BackwardIndexSearch {
  private let selection: Selection
  private let topic: Filter
  private let from: Offset
  /// The newest first.
  private(set) var rows: [IndexRow] = []
  private var bytes = 0

  init(_ selection: Selection, of topic: Filter, from: Offset) {
    self.selection = selection
    self.topic = topic
    self.from = from
  }

  var isFull: Bool { rows.count >= selection.maximumRows || bytes >= selection.maximumBytes }

  /// Pass the newest part first.
  mutating func search(_ part: TopicIndexPart, _ read: TopicIndexSearch.Read) throws(TopicIndexError) {
    let header = try TopicIndexSearch.header(of: part, read)
    let key = topic.bytes.withUnsafeBytes(header.hasher.key)
    try search(header.root, depth: header.depth, for: key, header, read)
  }

  private mutating func search(
    _ node: IndexRow, depth: Int, for key: TopicKey, _ header: TopicIndexHeader, _ read: TopicIndexSearch.Read
  ) throws(TopicIndexError) {
    var found: [IndexRow] = []
    var earlier: IndexRow?
    try TopicIndexSearch.forEachRow(of: node, header, read) { [from] row in
      guard row.key < key || (row.key == key && row.offset <= from) else { return false }
      if row.key == key { found.append(row) } else { earlier = row }
      return true
    }
    // A child that begins with a lower key can end with this one.
    if depth > 0, let earlier { found.insert(earlier, at: 0) }
    for row in found.reversed() where !isFull {
      if depth > 0 {
        try search(row, depth: depth - 1, for: key, header, read)
      } else {
        rows.append(row)
        bytes += row.length
      }
    }
  }
}
