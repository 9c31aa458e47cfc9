internal import Core
internal import EdgeKit
internal import HTTPServer
internal import MQTT
internal import WebSocket

/// MQTT over WebSocket: the same channel, with its packets in binary messages.
extension MQTTSession {
  /// Decodes WebSocket frames, and returns the number of consumed bytes.
  func decodeFrames(_ bytes: UnsafeMutableRawBufferPointer, _ client: Client) -> Int {
    var offset = 0
    guard processUnframedInput(client) else { return bytes.count }
    // Input that the channel has not accepted yet pauses everything after it.
    while !isInputPaused(client) {
      switch framing!.receiver.next(bytes, &offset, inflater: mqtt.http.inflater) {
      case .needMore:
        return offset
      case .message(let message):
        // MQTT requires binary messages ([MQTT-6.0.0-1]).
        guard message.kind == .binary else {
          client.closeForProtocolError(.unsupportedData, "MQTT requires binary messages")
          return bytes.count
        }
        framing!.input.append(message.bytes)
        guard processUnframedInput(client) else { return bytes.count }
        if offset < bytes.count, client.yieldTurn() { return offset }
      case let event:
        guard client.handleControl(event, in: bytes) else { return bytes.count }
      }
    }
    return offset
  }

  /// The channel accepts input again, beginning with what it left.
  func resumeChannel(_ client: Client) {
    guard framing == nil || processUnframedInput(client) else { return }
    client.resumeInput()
  }

  /// Returns false if the connection no longer uses MQTT.
  func processUnframedInput(_ client: Client) -> Bool {
    while !framing!.input.isEmpty, !self.channel.isPaused, !client.isThrottled {
      var input = ByteBuffer()
      swap(&input, &framing!.input)
      let taken = withChannel(client) { channel, output in channel.receive(input.bytes, at: edge.now, into: &output) }
      guard client.isMQTT else { return false }
      input.removeFirst(taken)
      swap(&input, &framing!.input)
      if taken == 0 { break }
    }
    return true
  }
}
