internal import Core
internal import EdgeKit
internal import JSON
internal import WebSocket

/// Encodes messages as Pusher events. One encoder serves all applications, because the channel follows from the topic.
final class PusherEventEncoder: EventEncoder {
  let endsWithTopics = false

  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) { append(record, into: &buffer) }

  func append(_ record: RecordSpan, into buffer: inout ByteBuffer) {
    guard record.flags.isDisjoint(with: [.noMessage, .clear]), !record.withUnsafeView(\.isForged) else { return }
    let sender = record.withUnsafeView(\.pusherSender)
    WebSocketEncoder.append(.text, sizeHint: record.length, into: &buffer) { buffer in
      buffer.appendObject { json in
        if record.type.isEmpty { json.member("event", "message") } else { json.member("event", text: record.type) }
        json.plainText("channel") { text in
          record.topic.withUnsafeBytes { Channel.appendName(ofTopic: $0, into: &text) }
        }
        if sender != nil, record.flags.contains(.json) {
          json.value("data") { $0.append(record.payload) }
        } else if record.flags.contains(.text) {
          json.member("data", text: record.payload)
        } else {
          json.plainText("data") { Base64.append(encoded: record.payload, into: &$0) }
        }
        if let member = sender?.member { json.member("user_id", text: member) }
      }
    }
  }
}

/// Pusher's error and close codes. After 4000 to 4099, a client must not reconnect. After 4100 to 4199, it waits before
/// reconnecting.
enum PusherCode: UInt16 {
  case unknownApplication = 4001
  case invalidVersion = 4006
  case unsupportedVersion = 4007
  case missingVersion = 4008
  case unauthorized = 4009
  case reconnectLater = 4100
  case reconnect = 4200
  case noPong = 4201
  case rateLimit = 4301
}

/// Events for one client alone.
extension ClientCommands {
  /// The data is an object within a string.
  func send(_ event: String, channel: String? = nil, _ data: (inout JSONBuilder) -> Void = { _ in }) {
    sendFrame { json in
      json.member("event", event)
      if let channel { json.member("channel", channel) }
      json.member("data", text: Bytes.object(data))
    }
  }

  func sendError(_ code: PusherCode?, _ message: String) {
    sendFrame { json in
      json.member("event", "pusher:error")
      json.object("data") { json in
        json.member("code", json: Bytes(code?.rawValue.description ?? "null"))
        json.member("message", message)
      }
    }
  }

  /// Some clients look only at the event, and others only at the frame.
  func close(with code: PusherCode, _ message: String) {
    sendError(code, message)
    WebSocketEncoder.append(
      close: WebSocketCloseCode(rawValue: code.rawValue), reason: Bytes(message).bytes, into: &output.own)
    closeWhenSent()
  }

  private func sendFrame(_ fields: (inout JSONBuilder) -> Void) {
    Bytes.object(fields).withBytes { text in write { WebSocketEncoder.append(.text, text, into: &$0) } }
  }
}
