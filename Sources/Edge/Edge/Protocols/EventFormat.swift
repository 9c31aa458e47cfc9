internal import MQTT

/// The wire formats of a message. A record is rendered once for each format that has subscribers. To add one, add a line to each part of
/// this table.
enum EventFormat: UInt8, Hashable, CaseIterable {
  /// Server-sent events with ID, type and the payload.
  case sse
  /// Server-sent events with the whole event as JSON.
  case sseJSON
  /// One JSON object per line.
  case ndjson
  /// The same three formats for HTTP/1.0 clients, which do not support chunks. The body ends when the connection
  /// closes.
  case sseUntilClose, sseJSONUntilClose, ndjsonUntilClose
  /// Text frames of `tidings.v1`.
  case webSocket
  /// The same frames, compressed once for all subscribers.
  case webSocketDeflated
  /// JSON objects followed by commas, for the array in the response to a long-poll.
  case json
  /// MQTT PUBLISH packets with QoS 0 and no subscriber-specific properties, for 3.1.1 and 5.0, over TCP and in
  /// WebSocket messages.
  case mqtt3, mqtt5
  case mqtt3Framed, mqtt5Framed
  /// Clients that are served individually, such as MQTT clients with QoS 1. There is no shared stream.
  case individual

  func makeEncoder(_ renderer: EventRenderer) -> any EventEncoder {
    switch self {
    case .sse, .sseUntilClose: ServerSentEventEncoder(renderer, isJSON: false, isChunked: isChunked)
    case .sseJSON, .sseJSONUntilClose: ServerSentEventEncoder(renderer, isJSON: true, isChunked: isChunked)
    case .ndjson, .ndjsonUntilClose: JSONLineEncoder(renderer, isChunked: isChunked)
    case .webSocket, .webSocketDeflated: WebSocketEventEncoder(renderer, isCompressed: self == .webSocketDeflated)
    case .json: PollEventEncoder(renderer)
    case .mqtt3, .mqtt3Framed: MQTTEventEncoder(.v311, isFramed: self == .mqtt3Framed)
    case .mqtt5, .mqtt5Framed: MQTTEventEncoder(.v5, isFramed: self == .mqtt5Framed)
    case .individual: NoEventEncoder()
    }
  }
}
