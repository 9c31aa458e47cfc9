internal import WebSocket

/// What the WebSocket clients of an event loop share.
final class WebSocketService {
  let inflater = Inflater()
  private(set) lazy var echoDeflater = Deflater()
  /// Decoders that no client is using, one of each kind.
  var spareInputs = [WebSocketSession.Input?](repeating: nil, count: 4)
}
