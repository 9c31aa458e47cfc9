internal import COpenSSL
internal import Core
internal import EdgeKit
internal import JSON
internal import Reading
internal import ShardAPI

/// One event for a webhook's receiver: a message, the end of a topic, or a gap. A request carries one post or a batch.
struct WebhookPost {
  /// The topic; empty for a gap.
  typealias Lane = Bytes

  /// The order of the posts of a topic. A message that closes its topic is two events.
  struct Place: Comparable {
    let offset: Offset
    var isEnd = false

    static func < (a: Self, b: Self) -> Bool { (a.offset, a.isEnd ? 1 : 0) < (b.offset, b.isEnd ? 1 : 0) }
  }

  /// The same for each attempt, on any node. It contains no full stop, because that separates the parts that are
  /// signed.
  let id: String
  var body: Bytes
  /// Nil for a gap.
  let message: (topic: Topic, position: Position, place: Place, time: WallTime)?
  /// Where the webhook continues after this post.
  var cursor: Cursor
  /// The trace context of the message, for receivers that are instrumented.
  var traceHeaders: [(name: String, value: String)] = []
  var publisher = Owner.implicit
  /// The offset of the previous post of its topic, or of a record that had none.
  var previous = Offset.zero

  var isGap: Bool { message == nil }
  var lane: Lane { message?.topic.bytes ?? Lane() }
  /// An estimate of its memory in a queue.
  var size: Int {
    512 + body.count + (cursor.positions.count + cursor.known.count) * MemoryLayout<Position>.stride
      + traceHeaders.reduce(0) { $0 + $1.value.utf8.count }
  }
}

extension WebhookPost {
  /// The posts for one record. Only the last of them moves the cursor past the record.
  static func all(
    of record: RecordView, at position: Position, after cursor: Cursor, _ edge: EdgeContext,
    _ format: (any WebhookFormat)?
  ) -> [WebhookPost] {
    var posts: [WebhookPost] = []
    let topic = Topic(trusting: Bytes(copying: record.topic))
    func body(of kind: EventKind) -> Bytes? {
      if let format { return kind == .message ? format.body(of: record) : nil }
      var body = ByteBuffer(capacity: record.length + 128)
      edge.renderer.appendEvent(kind, record.span, position.shard, into: &body)
      return body.freeze()
    }
    record.span.forEachEvent(isCurrent: false) { kind in
      guard let body = body(of: kind) else { return }
      let id = "\(kind == .closed ? "end" : "msg")_\(cursor.cluster)_\(position.shard.value)_\(record.offset.value)"
      let message = (topic, position, Place(offset: record.offset, isEnd: kind == .closed), record.time)
      posts.append(
        WebhookPost(
          id: id, body: body, message: message, cursor: cursor, traceHeaders: record.traceHeaders,
          publisher: Owner(of: record.key), previous: posts.isEmpty ? record.previous : record.offset))
    }
    if !posts.isEmpty { posts[posts.count - 1].cursor.advance(to: position) }
    return posts
  }

  /// The post for a gap, or nil if the format cannot report gaps.
  init?(_ gap: SubscriptionGap, before cursor: Cursor, _ format: (any WebhookFormat)?) {
    let range = gap.shardGap.map { "_\($0.shard.value)_\($0.gap.from.value)_\($0.gap.to.value)" } ?? ""
    let notice = Bytes.object { json in
      json.member("type", "tidings.gap")
      json.object("data") { $0.members(of: gap) }
    }
    guard let body = format == nil ? notice : format?.bodyOfGap() else { return nil }
    self.init(id: "gap_\(cursor.cluster)\(range)", body: body, message: nil, cursor: cursor)
  }
}

/// The posts of one request. Those of a lane follow each other.
extension [WebhookPost] {
  var lanes: [WebhookPost.Lane] {
    indices.filter { $0 == 0 || self[$0].lane != self[$0 - 1].lane }.map { self[$0].lane }
  }

  /// The request as Standard Webhooks specifies it. A batch has a line for each post.
  func request(to webhook: Webhook, _ formats: WebhookFormats, at time: WallTime) throws(Problem) -> (
    body: Bytes, headers: [(name: String, value: String)]
  ) {
    let isBatch = webhook.batch > 1
    let body = isBatch ? Bytes(joining: flatMap { [$0.body, Bytes("\n")] }) : self[0].body
    let id = count == 1 ? self[0].id : "batch_\(Bytes(map(\.id).joined()).withUnsafeBytes { StableHash.of($0) })"
    let timestamp = String(time.milliseconds / 1000)
    let signature = webhook.sign(Bytes(joining: [Bytes("\(id).\(timestamp)."), body]))
    var optional = try formats.headers(for: body, of: webhook) + (count == 1 ? self[0].traceHeaders : [])
    if isBatch, webhook.format == Webhook.standardFormat { optional.append(("Content-Type", "application/x-ndjson")) }
    optional.removeAll { other in webhook.headers.contains { $0.name.lowercased() == other.name.lowercased() } }
    let signing = [(name: "webhook-id", value: id), ("webhook-timestamp", timestamp), ("webhook-signature", signature)]
    return (body, signing + webhook.headers + optional)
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

  fileprivate func sign(_ text: Bytes) -> String {
    var code = [UInt8](repeating: 0, count: 32)
    let isSigned = secret.withUnsafeBytes { key in
      text.withUnsafeBytes { text in
        HMAC(
          EVP_sha256(), key.baseAddress, Int32(key.count), text.baseAddress?.assumingMemoryBound(to: UInt8.self),
          text.count, &code, nil) != nil
      }
    }
    precondition(isSigned, "OpenSSL does not support HMAC-SHA256")
    return "v1," + Bytes(code).base64
  }
}

extension Bytes {
  fileprivate var base64: String {
    var text = ByteBuffer()
    Base64.append(encoded: bytes, into: &text)
    return text.freeze().text
  }
}
