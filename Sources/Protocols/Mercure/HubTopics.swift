internal import Core

/// The layout of a hub's topics in Tidings: `@NAME/AREA/…`.
struct HubTopics {
  enum Area: String {
    /// Updates, below their escaped topic.
    case `public`, `private`
    /// See `Resumption`.
    case ids
    /// See `ActiveSubscriptions`.
    case subscriptions
  }

  /// The number of index topics. It must never change, because IDs that are already in the log are found by their hash
  /// modulo this number.
  private static let indexTopics: UInt64 = 4096

  let prefix: String

  var all: Filter { Self.all(below: prefix) }
  func all(in area: Area) -> Filter { Self.all(below: start(of: area)) }

  private static func all(below start: String) -> Filter {
    do throws(TopicError) { return try Filter(start + "#") } catch {
      preconditionFailure("the name of an application is a valid level")
    }
  }

  /// The hub's shard. Do not cache it: a split can move the hub to another shard, where its offsets continue.
  func shard(in map: ShardMap) -> ShardID { map.shards(of: all)[0] }
  func position(_ offset: Offset, in map: ShardMap) -> Position { map.position(shard(in: map), offset) }

  func start(of area: Area) -> String { "\(prefix)\(area.rawValue)/" }

  func topic(_ name: Bytes, in area: Area) throws(TopicError) -> Topic {
    let bytes = Bytes(start(of: area).utf8 + TopicEscape.escaped(name.array))
    if let error = Topic.validationError((name.isEmpty ? name : bytes).bytes) { throw error }
    return Topic(trusting: bytes)
  }

  func filter(_ levels: [[UInt8]], in area: Area) throws(TopicError) -> Filter {
    try Filter(Bytes(Array(start(of: area).utf8) + levels.joined(separator: [.slash])))
  }

  func index(of id: Bytes) -> Topic {
    let number = id.withUnsafeBytes { StableHash.of($0) } % Self.indexTopics
    return Topic(trusting: Bytes("\(start(of: .ids))\(number)"))
  }
}

/// Escapes `+` and `#`, which Mercure's topics can contain but are wildcards in Tidings, as `^2B` and `^23`. No IRI
/// contains `^`, so nearly all topics stay unchanged, which would not be true of `%`.
enum TopicEscape {
  private static let mark = UInt8(ascii: "^")
  private static let codes: [(byte: UInt8, text: [UInt8])] = "+#^".utf8.map {
    ($0, [mark] + String($0, radix: 16, uppercase: true).utf8)
  }

  static func escaped(_ text: [UInt8]) -> [UInt8] {
    var result: [UInt8] = []
    result.reserveCapacity(text.count)
    for byte in text {
      if let code = codes.first(where: { $0.byte == byte }) { result += code.text } else { result.append(byte) }
    }
    return result
  }

  /// It copies only a text that has an escape.
  static func withUnescaped<Result>(_ text: RawSpan, _ body: (RawSpan) -> Result) -> Result {
    guard text.endOfRun(from: 0, { $0 != mark }) < text.byteCount else { return body(text) }
    var plain = ByteBuffer(capacity: text.byteCount)
    var at = 0
    while at < text.byteCount {
      let code = codes.first { text.has($0.text, at: at) }
      plain.append(code?.byte ?? text.byte(at: at))
      at += code?.text.count ?? 1
    }
    return body(plain.bytes)
  }
}
