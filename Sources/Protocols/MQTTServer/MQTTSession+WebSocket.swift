internal import Core
internal import EdgeKit
internal import HTTPServer
internal import MQTT
internal import WebSocket

/// MQTT over WebSocket: the same channel, with its packets in binary messages.
extension MQTTSession {
  /// Decodes WebSocket frames, and returns the number of consumed bytes.
  func decodeFrames(_ bytes: inout MutableRawSpan, _ client: Client) -> Int {
    var offset = 0
    guard processUnframedInput(client) else { return bytes.byteCount }
    releasePackets(before: offset, client)
    // Input that the channel has not accepted yet pauses everything after it.
    while !isInputPaused(client), !client.isWaitingForTurn {
      defer { releasePackets(before: offset, client) }
      switch framing!.receiver.next(&bytes, &offset, inflater: mqtt.http.inflater) {
      case .needMore:
        return offset
      case .message(let message):
        // MQTT requires binary messages ([MQTT-6.0.0-1]).
        guard message.kind == .binary else {
          client.closeForProtocolError(.unsupportedData, "MQTT requires binary messages")
          return bytes.byteCount
        }
        framing!.receiver.read(message, in: bytes.bytes) { framing!.input.append($0) }
        guard processUnframedInput(client) else { return bytes.byteCount }
        if offset < bytes.byteCount, client.yieldTurn() { return offset }
      case let event:
        guard client.handleControl(event, in: bytes.bytes) else { return bytes.byteCount }
      }
    }
    return offset
  }

  /// Releases the input of complete MQTT packets. A WebSocket message can end in the middle of a packet, whose bytes
  /// stay in `framing.input`.
  private func releasePackets(before offset: Int, _ client: Client) {
    if framing!.receiver.isBetweenMessages { client.releaseInput(upTo: offset - framing!.input.count) }
  }

  /// Resumes input after a pause, starting with the bytes that the channel has not consumed.
  func resumeChannel(_ client: Client) {
    guard framing == nil || processUnframedInput(client) else { return }
    client.resumeInput()
  }

  /// Returns false if the connection no longer uses MQTT.
  func processUnframedInput(_ client: Client) -> Bool {
    guard !framing!.input.isEmpty else { return true }
    var input = ByteBuffer()
    swap(&input, &framing!.input)
    let taken = processInput(input.bytes, client)
    guard client.isMQTT else { return false }
    input.removeFirst(taken)
    swap(&input, &framing!.input)
    return true
  }
}
