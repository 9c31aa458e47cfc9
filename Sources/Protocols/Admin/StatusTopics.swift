internal import Core
internal import JSON
internal import Security

/// Finds the names of topics in the cluster's status. Names often contain users or orders, so a client sees only those that it may subscribe to.
struct StatusTopics {
  private let status: Bytes
  /// The ranges of all lists `newestTopics`, and of their elements.
  private var lists: [(range: Range<Int>, topics: [(name: String, range: Range<Int>)])] = []

  init(in status: Bytes) throws(JSONError) {
    self.status = status
    let text = status.bytes
    guard let shards = try Self.member("shards", text, 0..<text.byteCount) else { return }
    for shard in try Self.elements(text, shards) {
      guard let list = try Self.member("newestTopics", text, shard) else { continue }
      var topics: [(name: String, range: Range<Int>)] = []
      for topic in try Self.elements(text, list) {
        if let name = try Self.member("name", text, topic) { topics.append((try JSONText.string(text, name), topic)) }
      }
      lists.append((list, topics))
    }
  }

  /// Returns the status as a client with these permissions may see it.
  func status(for permissions: Permissions) -> Bytes {
    guard !permissions.allows(.admin) else { return status }
    var buffer = ByteBuffer(capacity: status.count)
    var copied = 0
    for list in lists {
      buffer.append(status.slice(copied..<list.range.lowerBound + 1))
      for (index, topic) in list.topics.filter({ permissions.allows(.subscribe, $0.name) }).enumerated() {
        if index > 0 { buffer.append(UInt8(ascii: ",")) }
        buffer.append(status.slice(topic.range))
      }
      copied = list.range.upperBound - 1
    }
    buffer.append(status.slice(copied..<status.count))
    return buffer.freeze()
  }

  private static func member(_ name: StaticString, _ text: RawSpan, _ object: Range<Int>) throws(JSONError) -> Range<Int>? {
    var members = JSONObjectReader(text, in: object)
    while let member = try members.next() { if JSONText.member(member, in: text, isNamed: name) { return member.value } }
    return nil
  }

  private static func elements(_ text: RawSpan, _ array: Range<Int>) throws(JSONError) -> [Range<Int>] {
    var reader = JSONArrayReader(text, in: array)
    var ranges: [Range<Int>] = []
    while let element = try reader.next() { ranges.append(element.range) }
    return ranges
  }
}
