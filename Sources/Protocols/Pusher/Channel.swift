internal import Core
internal import EdgeKit

/// The valid name of a channel. Its kind is a level of its topic, so that one filter covers the public channels.
///
/// ```
///   news ─▶ shop/news      private-orders.7 ─▶ shop/private/orders.7      #server-to-user-ann ─▶ shop/user/ann
/// ```
struct Channel: Hashable {
  enum Kind: CaseIterable {
    case `private`, presence, user, `public`

    /// What its names begin with, and what its topics have instead.
    fileprivate var start: (name: String, topic: String) {
      switch self {
      case .private: ("private-", "private/")
      case .presence: ("presence-", "presence/")
      case .user: ("#server-to-user-", "user/")
      case .public: ("", "")
      }
    }
  }

  static let characters = "letters, digits and _-=@,.;"
  /// The topic level for events about a channel that go to webhooks but not to subscribers.
  static let webhookLevel = "webhooks/"

  let kind: Kind
  /// What follows the kind.
  let rest: String

  init(_ name: String) throws(Problem) {
    kind = Kind.allCases.first { name.utf8.starts(with: $0.start.name.utf8) } ?? .public
    rest = String(decoding: name.utf8.dropFirst(kind.start.name.utf8.count), as: UTF8.self)
    guard (1...PusherLimits.nameLength).contains(name.utf8.count), Self.isPlain(rest) else {
      throw Problem(
        .badRequest,
        "Invalid channel name '\(String(name, cutAt: 64))'. Use 1 to \(PusherLimits.nameLength) \(Self.characters)")
    }
  }

  /// Nil if the topic belongs to no channel.
  init?(topic: Bytes) {
    var name = ByteBuffer()
    topic.withUnsafeBytes { Self.appendName(ofTopic: $0, into: &name) }
    guard let channel = try? Channel(name.freeze().text), channel.topic(in: Self.prefix(of: topic)).bytes == topic
    else { return nil }
    self = channel
  }

  static func isPlain(_ text: String) -> Bool {
    text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "_-=@,.;".contains($0)) }
  }

  /// The prefix of the topic's application, such as `shop/`.
  static func prefix(of topic: Bytes) -> String {
    topic.withUnsafeBytes { String(decoding: $0.prefix { $0 != UInt8(ascii: "/") }, as: UTF8.self) } + "/"
  }

  /// For the topic of a channel. It allocates nothing.
  static func appendName(ofTopic topic: UnsafeRawBufferPointer, into buffer: inout ByteBuffer) {
    let slash = UInt8(ascii: "/")
    let levels = topic.drop { $0 != slash }.dropFirst()
    if levels.starts(with: Kind.user.start.topic.utf8) { buffer.append("#server-to-") }
    for byte in levels { buffer.append(byte == slash ? UInt8(ascii: "-") : byte) }
  }

  var name: String { kind.start.name + rest }
  var needsSignature: Bool { kind == .private || kind == .presence }
  var isEncrypted: Bool { kind == .private && rest.hasPrefix("encrypted-") }
  var isCached: Bool { kind != .user && rest.hasPrefix(isEncrypted ? "encrypted-cache-" : "cache-") }

  func topic(in prefix: String) -> Topic { Topic(trusting: Bytes(prefix + kind.start.topic + rest)) }

  /// Not for the channel of a user.
  func webhookTopic(in prefix: String) -> Bytes { Bytes(prefix + Self.webhookLevel + name) }
}
