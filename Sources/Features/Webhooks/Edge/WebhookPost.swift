internal import COpenSSL
internal import Core
internal import EdgeKit
internal import JSON
internal import Reading
internal import ShardAPI

/// One request to a receiver, as Standard Webhooks specifies it.
struct WebhookPost {
  /// The same for each attempt, on any node. It contains no full stop, because that separates the parts that are
  /// signed.
  let id: String
  let body: Bytes
  /// Nil for a gap.
  let message: (topic: Bytes, position: Position, time: WallTime)?
  /// Where the webhook continues when the receiver has accepted this.
  var cursor: Cursor
  /// The trace context of the message, for receivers that are instrumented.
  var traceHeaders: [(name: String, value: String)] = []

  var isGap: Bool { message == nil }
  /// An estimate of its memory in a queue.
  var size: Int {
    512 + body.count + cursor.positions.count * MemoryLayout<Position>.stride
      + traceHeaders.reduce(0) { $0 + $1.value.utf8.count }
  }

  func headers(signedWith secret: Bytes, at time: WallTime) -> [(name: String, value: String)] {
    let timestamp = String(time.milliseconds / 1000)
    let signed = Bytes(joining: [Bytes("\(id).\(timestamp)."), body])
    var code = [UInt8](repeating: 0, count: 32)
    let isSigned = secret.withUnsafeBytes { key in
      signed.withUnsafeBytes { text in
        HMAC(
          EVP_sha256(), key.baseAddress, Int32(key.count), text.baseAddress?.assumingMemoryBound(to: UInt8.self),
          text.count, &code, nil) != nil
      }
    }
    precondition(isSigned, "OpenSSL does not support HMAC-SHA256")
    return [("webhook-id", id), ("webhook-timestamp", timestamp), ("webhook-signature", "v1," + Bytes(code).base64)]
      + traceHeaders
  }
}

extension WebhookPost {
  /// A message that closes its topic is two events. Only the last one moves the cursor past it.
  static func all(
    of record: RecordView, _ shard: ShardID, after cursor: Cursor, _ edge: EdgeContext,
    _ format: (any WebhookFormat)?
  )
    -> [WebhookPost]
  {
    var posts: [WebhookPost] = []
    let position = edge.shardMap.position(shard, record.offset)
    let message = (topic: Bytes(copying: record.topic), position: position, time: record.time)
    func body(of kind: EventKind) -> Bytes? {
      if let format { return kind == .message ? format.body(of: record) : nil }
      var body = ByteBuffer(capacity: record.length + 128)
      edge.renderer.appendEvent(kind, record, shard, into: &body)
      return body.freeze()
    }
    record.forEachEvent(isCurrent: false) { kind in
      guard let body = body(of: kind) else { return }
      let id = "\(kind == .closed ? "end" : "msg")_\(cursor.cluster)_\(position.shard.value)_\(record.offset.value)"
      posts.append(
        WebhookPost(id: id, body: body, message: message, cursor: cursor, traceHeaders: record.traceHeaders))
    }
    if !posts.isEmpty { posts[posts.count - 1].cursor.advance(to: position) }
    return posts
  }

  init(_ gap: SubscriptionGap, before cursor: Cursor, _ format: (any WebhookFormat)?) {
    let range = gap.shardGap.map { "_\($0.shard.value)_\($0.gap.from.value)_\($0.gap.to.value)" } ?? ""
    let body = Bytes.object { json in
      json.member("type", "tidings.gap")
      json.object("data") { $0.members(of: gap) }
    }
    self.init(id: "gap_\(cursor.cluster)\(range)", body: format?.bodyOfGap() ?? body, message: nil, cursor: cursor)
  }
}

extension RecordView {
  /// The longest header that a publisher can cause. A receiver that refuses a long one would never get past the
  /// message.
  private static let longestTraceHeader = 1024

  /// A value with anything but printable ASCII is only in the body, because it could end its line and add another
  /// header.
  fileprivate var traceHeaders: [(name: String, value: String)] {
    guard MessageProperties.areIn(self) else { return [] }
    let properties = MessageProperties(self)
    return MessageProperties.traceNames.compactMap { name in
      guard let value = properties[name], (1...Self.longestTraceHeader).contains(value.count),
        value.withUnsafeBytes({ $0.allSatisfy { $0 >= 0x20 && $0 < 0x7f } })
      else { return nil }
      return (name.description, value.text)
    }
  }
}

extension Webhook {
  /// The secret as the libraries of Standard Webhooks take it.
  public var secretText: String { "whsec_" + secret.base64 }
}

extension Bytes {
  fileprivate var base64: String {
    var text = ByteBuffer()
    withUnsafeBytes { Base64.append(encoded: $0, into: &text) }
    return text.freeze().text
  }
}
