internal import Core
internal import HTTP
internal import SSE

/// Resolves a start position, such as a time, to a cursor.
///
/// An event stream begins with the cursor of its start. This opens a stream, reads that cursor and closes the stream.
enum CursorResolver {
  static func resolve(_ request: SubscriptionRequest, _ client: HTTPClient) throws(ClientError) -> String {
    let deadline = ClientClock.now + Subscriber.connectTimeout
    var connection = try HTTPConnection(to: client.server, deadline: deadline)
    var httpRequest = ClientRequest(.get, request.target(resumingAt: nil))
    httpRequest.headers = [("Accept", "text/event-stream")]
    try connection.send(httpRequest, credentials: client.credentials, deadline: deadline)
    var response = try connection.receiveHead(deadline: deadline)
    var decoder = SSEDecoder()
    var body = ByteBuffer()
    while try connection.receiveBody(into: &body, deadline: deadline, waitingFor: "a cursor") {
      guard response.isSuccess else { continue }
      // Decoding byte by byte stops at the first id. The id of the event after it would be a later cursor.
      for index in 0..<body.count {
        var at = index
        _ = body.withUnsafeBytes { decoder.next(UnsafeRawBufferPointer(rebasing: $0[...index]), &at) }
        if !decoder.lastEventID.isEmpty { return decoder.lastEventID.text }
      }
      body.removeAll()
    }
    response.body = body.freeze()
    guard response.isSuccess else { throw .rejected(ResponseProblem(response)) }
    throw .malformedResponse("the stream ended before it sent a cursor")
  }
}
