public import Core

/// One event, as an application receives it.
public struct SSEEvent: Equatable, Sendable {
  /// The last ID that the stream set, with this event or an earlier one. Empty if there was none.
  public var lastEventID: Bytes
  /// The event type, or `message` if the stream did not set one.
  public var type: Bytes
  public var data: Bytes

  public init(lastEventID: Bytes, type: Bytes, data: Bytes) {
    self.lastEventID = lastEventID
    self.type = type
    self.data = data
  }
}

/// The result of decoding some input.
public enum SSEStep: Equatable, Sendable {
  /// The decoder has consumed all input and needs more.
  case needMore
  /// An event is complete. `event` and `withEvent` return it until the next call of `next`.
  case event
  /// The server requests this delay before the client reconnects.
  case retry(milliseconds: Int)
  /// A line or an event exceeds the size limit. The decoder reads nothing more from this stream.
  case tooBig
}
