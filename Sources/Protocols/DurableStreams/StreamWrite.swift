internal import Core
internal import EdgeKit
internal import HTTP
internal import JSON
internal import ShardAPI
internal import Streams

/// A message for a durable stream.
struct StreamMessage {
  var payload: Bytes
  var flags: RecordFlags
  /// Whether it is the last one of what was appended together. The last message of a request always is.
  var isLast = false
  /// Its position in the source of a fork.
  var inherited: StreamPosition?

  init(_ payload: Bytes, flags: RecordFlags) {
    self.payload = payload
    self.flags = flags
  }

  init(_ payload: Bytes, isJSON: Bool) {
    self.init(payload, flags: RecordFlags(payload: payload.bytes, isJSON: isJSON))
  }
}

/// What one request writes to a stream. The shard stores all of it or nothing.
struct StreamWrite {
  var change: StreamChange
  var contentType = Bytes()
  var messages: [StreamMessage] = []
  var closes = false

  /// The size of a part's record without its topic, type and payload: the header, the key and the change.
  private static let recordOverhead = RecordLayout.headerSize + EdgeKey.length + 15
  /// The change in the last record is not longer. It has up to three names and the source of a fork.
  private static let longestChange = 2048

  init(_ change: StreamChange) { self.change = change }

  static var tooLarge: Problem {
    Problem(
      .contentTooLarge,
      "A request can have at most \(StreamLimits.messages) messages and \(StreamLimits.requestBytes >> 20) MiB. The name and the type of the stream "
        + "count for each message, and a fork includes what it inherits. Send fewer messages at once.")
  }

  /// Whether the records fit into one batch. A single message can be as large as any other.
  func fits(in topic: Bytes, sender: Bytes, owner: Owner) -> Bool {
    let overhead =
      StreamWrite.recordOverhead + topic.count + contentType.count + (sender.isEmpty ? 0 : sender.count + 1)
      + owner.qualify("").utf8.count
    let size = messages.reduce(StreamWrite.longestChange) { $0 + overhead + $1.payload.count }
    return messages.count <= 1 || (messages.count <= StreamLimits.messages && size <= StreamLimits.requestBytes)
  }

  /// Adds the messages of a body. Each element of a JSON array is one.
  mutating func add(body: Bytes) throws(Problem) {
    guard !body.isEmpty else { return }
    guard StreamFormat(contentType) == .json else {
      messages.append(StreamMessage(body, isJSON: false))
      return
    }
    do {
      let value = try JSONValidator.rangeOfValue(in: body.bytes)
      guard body[value.lowerBound] == UInt8(ascii: "[") else {
        messages.append(StreamMessage(body.slice(value), isJSON: true))
        return
      }
      var elements = JSONArrayReader(body.bytes)
      while let element = try elements.next() {
        guard messages.count < StreamLimits.messages else { throw StreamWrite.tooLarge }
        messages.append(StreamMessage(body.slice(element.range), isJSON: true))
      }
    } catch let problem as Problem {
      throw problem
    } catch { throw Problem(.badRequest, "The body is not JSON: \(error).") }
  }

  /// Passes each record to `publish`. The last one contains the change.
  func forEachRecord(of topic: Bytes, number: UInt32, _ publish: (inout NewMessage) throws(Problem) -> Void)
    throws(Problem)
  {
    let contentType = contentType
    let all = messages.isEmpty ? [StreamMessage(Bytes(), flags: .noMessage)] : messages
    for (index, message) in all.enumerated() {
      let isLast = index == all.count - 1
      var own = isLast ? change : StreamChange(.part, isLast: message.isLast)
      own.index = UInt16(index)
      own.inherited = message.inherited
      var properties = ByteBuffer(capacity: 64)
      own.encode(into: &properties)
      let payload = message.payload
      var record = NewMessage(
        topic: topic.bytes, contentType: contentType.bytes, properties: properties.bytes, payload: payload.bytes)
      record.draft.flags = isLast && closes ? message.flags.union(.close) : message.flags
      record.number = number
      record.continuesRequest = index > 0
      record.endsRequest = isLast
      try publish(&record)
    }
  }
}
