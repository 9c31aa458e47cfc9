/// How a client is connected. Status and metrics use these names.
public enum Transport: Int, CaseIterable, Sendable {
  case http, sse, ndjson, webSocket, longPoll, mqtt

  public var name: StaticString {
    switch self {
    case .http: "http"
    case .sse: "sse"
    case .ndjson: "ndjson"
    case .webSocket: "websocket"
    case .longPoll: "longpoll"
    case .mqtt: "mqtt"
    }
  }
}
