internal import Core
internal import Presence

/// The prefix that a node adds to every Redis channel and pattern, and strips again for its clients. The rest of the
/// cluster sees only the full names.
///
/// ```
///   chat:lobby  ⇄  @redis/chat:lobby
///   chat:*      ⇄  @redis/chat:*
/// ```
///
/// All topics below `@redis/` are in one shard, so the messages of all channels have one order, as in Redis. Socket.IO
/// relies on that: it joins a room on one channel and emits on another. The prefix also keeps a pattern from reading
/// every topic of the cluster.
struct ChannelPrefix {
  static var nameLength: Int { 64 }

  private let text: Bytes

  init(_ text: String) { self.text = Bytes(text) }

  /// Whether the text is a valid prefix: it keeps all channels in one shard, and has no special meaning in a pattern.
  static func isValid(_ text: String) -> Bool {
    let name = text.dropFirst().dropLast()
    return text == "@\(name)/" && (1...nameLength).contains(name.count)
      && name.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "-_.".contains($0)) }
  }

  /// Calls `body` with the topic of a client's channel. Returns nil if that would be too long.
  @inline(__always) func withTopic<Result>(
    of channel: RawSpan, sharded: Bool, _ body: (RawSpan) -> Result
  ) -> Result? {
    let length = text.count + channel.byteCount
    guard length <= Topic.maximumLength else { return nil }
    return withTemporaryBytes(count: Topic.maximumLength) { name in
      name.store(text.bytes, at: 0)
      name.store(channel, at: text.count)
      return ChannelName.withTopic(of: name.bytes.extracting(0..<length), sharded: sharded) {
        $0.byteCount <= Topic.maximumLength ? body($0) : nil
      }
    }
  }

  func topic(of channel: RawSpan, sharded: Bool) -> Topic? {
    withTopic(of: channel, sharded: sharded) { Topic(trusting: Bytes(copying: $0)) }
  }

  func glob(_ written: RawSpan) throws(RedisError) -> Glob {
    guard let glob = Glob(Bytes(text.array + written.extracting(first: Glob.maximumLength + 1).array)) else {
      throw RedisError("A pattern can have at most \(Glob.maximumLength - text.count) bytes.")
    }
    return glob
  }

  // MARK: As the client has written it

  @_lifetime(copy fullName)
  @inline(__always) func channel(of fullName: RawSpan) -> RawSpan {
    fullName.extracting(droppingFirst: text.count)
  }

  func pattern(of glob: Glob) -> Bytes { glob.text.slice(text.count..<glob.text.count) }

  func name(of subscription: CountedSubscription) -> Bytes {
    switch subscription {
    case .channel(let topic):
      ChannelName.withName(of: topic.bytes.bytes, sharded: ChannelName.isSharded(topic.bytes.bytes)) {
        Bytes(copying: channel(of: $0))
      } ?? Bytes()
    case .pattern(let glob, _): pattern(of: glob)
    }
  }
}
