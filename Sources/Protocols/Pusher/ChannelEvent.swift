internal import Core
internal import Presence
internal import EdgeKit
internal import ShardAPI

/// Identifies a connection, as `123.456`. Signatures contain it, so it is random.
struct SocketID {
  /// The publisher number of the messages that exclude this connection.
  let number: UInt32
  let text: String

  init(random: UInt64) {
    number = max(1, UInt32(random >> 33))
    text = "\(number).\(random & 0x7fff_ffff)"
  }

  /// Parses a `socket_id`. An ID that another server has issued is accepted, and excludes nobody.
  init(_ text: String) throws(Problem) {
    let parts = text.split(separator: ".", maxSplits: 2, omittingEmptySubsequences: false)
    let areNumbers = parts.allSatisfy { !$0.isEmpty && $0.allSatisfy { $0.isASCII && $0.isNumber } }
    guard parts.count == 2, areNumbers, text.utf8.count <= PusherLimits.nameLength else {
      throw Problem(.badRequest, "Invalid socket_id. It must be two numbers with a full stop between them.")
    }
    number = UInt32(parts[0]) ?? 0
    self.text = text
  }

  func isExcluded(from record: RecordView) -> Bool {
    guard record.publisher == number else { return false }
    let properties = MessageProperties(record)
    return (properties[ChannelEvent.senderProperty] ?? properties[ChannelEvent.exceptProperty])?.text == text
  }
}

/// An event on its way into the topic of its channel.
struct ChannelEvent {
  enum Source {
    case server(except: SocketID?)
    /// `isJSON` is false if the client has sent a string.
    case client(SocketID, member: String?, isJSON: Bool)
  }

  static let exceptProperty: StaticString = "pusher-except"
  static let senderProperty: StaticString = "pusher-socket"
  static let memberProperty: StaticString = "pusher-member"

  let name: String
  let channel: Channel
  let data: Bytes
  let source: Source

  static func isReserved(_ name: some Collection<UInt8>) -> Bool {
    name.starts(with: "pusher:".utf8) || name.starts(with: "pusher_internal:".utf8)
  }

  func check(for application: PusherApplication) throws(Problem) {
    guard (1...PusherLimits.nameLength).contains(name.utf8.count) else {
      throw Problem(.badRequest, "The name of an event must have 1 to \(PusherLimits.nameLength) bytes.")
    }
    guard !Self.isReserved(name.utf8) else {
      throw Problem(.badRequest, "Events that begin with pusher: or pusher_internal: are reserved.")
    }
    let type = Bytes(name)
    try EventType.check(type.bytes)
    guard data.count <= PusherLimits.dataBytes || application.allowsLargeEvents else {
      throw Problem(
        .contentTooLarge,
        "The data of an event can have at most \(PusherLimits.dataBytes) bytes, unless the application has largeEvents."
      )
    }
  }

  func publish(in application: PusherApplication, by client: Client, as number: UInt32) throws(Problem) {
    let payload = data
    var draft = RecordDraft()
    var properties = MessageProperties()
    func add(_ name: StaticString, _ value: String?) {
      if let value { properties.pairs.append((Bytes(name.description), Bytes(value))) }
    }
    switch source {
    case .server(let socket):
      draft.flags = RecordFlags(payload: payload.bytes, isJSON: true)
      draft.publisher = socket?.number ?? 0
      add(Self.exceptProperty, socket?.text)
      if channel.isCached {
        draft.flags.insert(.retain)
        draft.timeToLiveMilliseconds = PusherLimits.cacheMilliseconds
      }
    case .client(let socket, let member, let isJSON):
      draft.flags = RecordFlags(payload: payload.bytes, isJSON: isJSON)
      draft.publisher = socket.number
      add(Self.senderProperty, socket.text)
      add(Self.memberProperty, member)
    }
    let topic = channel.topic(in: application.prefix).bytes
    let type = Bytes(name)
    let contentType = Bytes(draft.flags.contains(.json) ? "application/json" : "")
    var message = NewMessage(
      topic: topic.bytes, type: type.bytes, contentType: contentType.bytes, payload: payload.bytes)
    message.draft = draft
    message.number = number
    try client.publish(&message, with: properties)
  }
}

extension RecordView {
  /// Whether the record has a reserved Pusher type but does not come from the node. Clients of other protocols can
  /// publish any type, and must not be able to fake members, or errors that disconnect pages.
  var isForged: Bool { ChannelEvent.isReserved(type) && !isFromRoster }

  /// Nil unless this is the event of a client. Only Pusher and MQTT set `publisher`, and a client of MQTT can choose
  /// all properties.
  var pusherSender: (socket: Bytes, member: Bytes?)? {
    guard publisher != 0, flags.contains(.text), type.starts(with: "client-".utf8) else { return nil }
    guard MessageProperties.areIn(self), self.properties[1] == MessageProperties.noQoS else { return nil }
    let properties = MessageProperties(self)
    return properties[ChannelEvent.senderProperty].map { ($0, properties[ChannelEvent.memberProperty]) }
  }
}
