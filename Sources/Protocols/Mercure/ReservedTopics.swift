internal import Core
internal import HTTP

/// Recognises the topics that no publisher may use: the wildcard `*`, and the URLs of the hub itself.
///
/// Subscribers trust the events about subscriptions, whose topics are below the hub's path. They read a topic as a URL,
/// so every spelling that a browser resolves to that path is reserved, such as `mercure/subscriptions` or
/// `https://shop.example/.well-known/%6Dercure`.
enum ReservedTopics {
  private static let hubLevels = Hub.path.split(separator: "/").map { Array($0.utf8) }
  private static let dot = Array(".".utf8)

  static func contains(_ topic: Bytes) -> Bool {
    topic == Bytes("*") || resolvedLevels(of: topic.array).starts(with: hubLevels)
  }

  /// The levels of the path that the URL standard gives this reference, with the hub's URL as its base.
  private static func resolvedLevels(of reference: [UInt8]) -> [[UInt8]] {
    var text = reference.filter { !$0.isOne(of: "\t\r\n") }.drop { $0 <= 0x20 }
    while let last = text.last, last <= 0x20 { text.removeLast() }
    var rest = text.prefix { !$0.endsPath }.map { $0.isOne(of: "\\") ? UInt8.slash : $0 }[...]
    var isWeb = true
    if let colon = rest.firstIndex(where: { $0.isOne(of: ":/") }), rest[colon] != .slash {
      isWeb = ["http", "https"].contains(String(decoding: rest[..<colon], as: UTF8.self).lowercased())
      rest = rest[(colon + 1)...]
      // A name such as `urn:isbn:42` has no path.
      guard isWeb || rest.first == .slash else { return [] }
    }
    guard !rest.isEmpty else { return hubLevels }
    var levels = rest.first == .slash ? [] : Array(hubLevels.dropLast())
    if rest.starts(with: [.slash, .slash]) {
      let host = isWeb ? rest.drop { $0 == .slash } : rest.dropFirst(2)
      rest = host.drop { $0 != .slash }
    }
    if rest.first == .slash { rest.removeFirst() }
    for level in rest.split(separator: .slash, omittingEmptySubsequences: false).map(decoded) where level != dot {
      if level == dot + dot { _ = levels.popLast() } else { levels.append(level) }
    }
    return levels
  }

  /// A level with a malformed escape stays as it is, and so differs from the hub's.
  private static func decoded(_ level: ArraySlice<UInt8>) -> [UInt8] {
    let text = Bytes(Array(level))
    var plain = ByteBuffer()
    return PercentCoding.decode(0..<text.count, in: text.bytes, into: &plain) ? plain.freeze().array : Array(level)
  }
}
