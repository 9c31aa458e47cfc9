internal import Core
internal import SSE

/// Resolves a start position, such as a time, to a cursor.
///
/// An event stream begins with the cursor of its start. This opens a stream, reads that cursor and closes the stream.
enum CursorResolver {
  static func resolve(_ request: SubscriptionRequest, _ client: HTTPClient) throws(ClientError) -> String {
    var decoder = SSEDecoder()
    _ = try client.streamEvents(at: request.target(resumingAt: nil), maximumSilence: Subscriber.connectTimeout) { bytes in
      // Decoding byte by byte stops at the first id. The id of the event after it would be a later cursor.
      for index in bytes.indices where decoder.lastEventID.isEmpty {
        var at = index
        _ = decoder.next(UnsafeRawBufferPointer(rebasing: bytes[...index]), &at)
      }
      return decoder.lastEventID.isEmpty
    }
    guard !decoder.lastEventID.isEmpty else { throw .malformedResponse("the stream ended before it sent a cursor") }
    return decoder.lastEventID.text
  }
}
