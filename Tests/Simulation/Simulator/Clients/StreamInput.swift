internal import Core
internal import SSE
internal import WebSocket

/// Decodes server-sent events. A class, because a decoder cannot be copied.
final class EventStreamInput {
  private var decoder = SSEDecoder()

  var lastEventID: String { decoder.lastEventID.text }

  func receive(_ bytes: Bytes) -> [SSEEvent] {
    var events: [SSEEvent] = []
    bytes.withUnsafeBytes { bytes in
      var offset = 0
      while true {
        switch decoder.next(bytes.bytes, &offset) {
        case .event: events.append(decoder.event)
        case .retry: continue
        case .needMore, .tooBig: return
        }
      }
    }
    return events
  }
}

/// Decodes the frames that a WebSocket client receives.
final class WebSocketInput {
  static func upgrade(to path: String, protocol name: String, headers: [String] = [], as user: String? = nil) -> Bytes {
    HTTPExchange.request(
      "GET", path,
      [
        "Upgrade: websocket", "Connection: Upgrade", "Sec-WebSocket-Version: 13",
        "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Protocol: \(name)",
      ] + headers, as: user)
  }

  private var receiver = WebSocketReceiver(role: .client)
  private var input = ByteBuffer()

  /// Returns the complete messages.
  func receive(_ bytes: Bytes) throws(CheckError) -> [Bytes] {
    input.append(bytes)
    var messages: [Bytes] = []
    var failure: CheckError?
    var offset = 0
    input.withUnsafeMutableBytes { input in
      var span = input.mutableBytes
      while true {
        switch receiver.next(&span, &offset) {
        case .needMore, .finished, .close: return
        case .message(let message): messages.append(receiver.read(message, in: span.bytes) { Bytes(copying: $0) })
        case .ping, .pong: continue
        case .failed(let error):
          failure = CheckError("received an invalid WebSocket frame: \(error)")
          return
        }
      }
    }
    if let failure { throw failure }
    input.removeFirst(offset)
    return messages
  }

  static func frame(_ text: String) -> Bytes { frame(Bytes(text), .text) }

  static func frame(_ message: Bytes, _ opcode: WebSocketOpcode) -> Bytes {
    var buffer = ByteBuffer()
    WebSocketEncoder.append(
      masked: opcode, message.bytes, mask: WebSocketMask(littleEndian: 0x1234_5678), into: &buffer)
    return buffer.freeze()
  }
}
