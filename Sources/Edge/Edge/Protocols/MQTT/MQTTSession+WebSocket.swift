internal import Core
internal import HTTP
internal import MQTT
internal import WebSocket

/// MQTT over WebSocket: the same channel, with its packets in binary messages.
extension MQTTSession {
  /// Decodes WebSocket frames, and returns the number of consumed bytes.
  func decodeFrames(_ bytes: UnsafeMutableRawBufferPointer, _ connection: Connection) -> Int {
    var offset = 0
    guard processUnframedInput(connection) else { return bytes.count }
    // Input that the channel has not accepted yet pauses everything after it.
    while !isInputPaused(connection) {
      switch framing!.receiver.next(bytes, &offset, inflater: edge.webSockets.inflater) {
      case .needMore:
        return offset
      case .message(let message):
        // MQTT requires binary messages ([MQTT-6.0.0-1]).
        guard message.kind == .binary else {
          connection.closeForProtocolError(.unsupportedData, "MQTT requires binary messages")
          return bytes.count
        }
        framing!.input.append(message.bytes)
        guard processUnframedInput(connection) else { return bytes.count }
      case .ping(let range): connection.sendPong(bytes[range])
      case .pong: break
      case .close(let close):
        connection.replyToClose(close.code)
        return bytes.count
      case .failed(let failure):
        connection.closeForProtocolError(failure.code, failure.reason)
        return bytes.count
      case .finished:
        return bytes.count
      }
    }
    return offset
  }

  /// The channel accepts input again, beginning with what it left.
  func resumeChannel(_ connection: Connection) {
    guard framing == nil || processUnframedInput(connection) else { return }
    edge.resumeReading(connection)
  }

  /// Returns false if the connection no longer uses MQTT.
  func processUnframedInput(_ connection: Connection) -> Bool {
    while !framing!.input.isEmpty, !self.channel.isPaused, !isThrottled {
      var input = ByteBuffer()
      swap(&input, &framing!.input)
      let taken = withChannel(connection) { channel, output in channel.receive(input.bytes, at: edge.host.instant, into: &output) }
      guard connection.isMQTT else { return false }
      input.removeFirst(taken)
      swap(&input, &framing!.input)
      if taken == 0 { break }
    }
    return true
  }
}
