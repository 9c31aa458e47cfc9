/// Receives the events of a subscription.
public protocol EventSink: AnyObject {
  /// Handles one event, which is a JSON object.
  func writeEvent(_ json: UnsafeRawBufferPointer) throws(ClientError)

  /// Handles a gap notice: messages that the node can no longer deliver. `json` is its content.
  func writeGap(_ json: UnsafeRawBufferPointer) throws(ClientError)

  /// Handles the notice that a topic is closed: an event without data.
  func writeClosed(_ json: UnsafeRawBufferPointer) throws(ClientError)

  /// Writes all events received so far. The subscriber then stores their cursor.
  func flush() throws(ClientError)

  /// Shows a message to the user, for example that the connection was lost.
  func showNotice(_ text: String)
}
