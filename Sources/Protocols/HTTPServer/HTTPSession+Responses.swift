internal import Core
internal import EdgeKit
internal import HTTP

/// Moves responses from the queue to the output, and continues with the requests that have waited for them.
extension HTTPSession {
  /// Reserves the next response in order, and returns its number. Every reserved response must be sent.
  func reserveResponse(_ options: ResponseOptions) -> UInt32 {
    reserveResponse(edge.requestNumbers.next(), options, topic: 0..<0)
  }

  @inline(__always) func reserveResponse(_ sequence: UInt32, _ options: ResponseOptions, topic: Range<Int>) -> UInt32 {
    responses.reserve(sequence, options, topic: topic)
    if options.closes { state.lastResponseReserved() }
    return sequence
  }

  /// Sends a response as soon as all earlier ones have been sent. `body` follows what `render` writes.
  func sendResponse(
    _ client: Client, _ sequence: UInt32, body: SharedBody? = nil,
    _ render: (ResponseOptions, inout ByteBuffer) -> Void
  ) {
    guard let index = responses.index(of: sequence), case .waiting = responses[index].state else { return }
    let options = responses.options(of: responses[index])
    let start = client.output.own.count
    render(options, &client.output.own)
    if index > 0 {
      // Earlier responses are still pending. Move this response out of the output, which only served as scratch space.
      if let body { client.output.own.append(body.bytes) }
      responses.keep(client.output.own.withBytes { Bytes(copying: $0.extracting(start...)) }, at: index)
      client.output.own.truncate(to: start)
      return reserveMemory(client)
    }
    if let body { client.output.append(body) }
    responses.removeFirst()
    sendReadyResponses(client, closes: options.closes)
  }

  /// Sends the responses that waited only for earlier ones.
  func sendReadyResponses(_ client: Client, closes: Bool = false) {
    var closes = closes
    sending: while var response = responses.first {
      switch response.state {
      case .waiting: break sending
      case .rendered:
        let bytes = responses.takeRenderedBytes(of: response)
        reserveMemory(client)
        client.output.own.append(bytes)
      case .published(let shard, let offset, let time, let isDuplicate):
        // The request may have arrived before the draining began. Without the header, the client would send its next
        // one into the closed connection.
        if responses.count == 1, closesForDraining(client) { response.connection = .close }
        let start = client.output.own.count
        appendPublishResponse(response, Position(shard, offset), time, isDuplicate: isDuplicate, client)
        // The other responses of a pipeline usually follow in this turn, and are as long.
        if start == 0 { _ = client.output.own.reserve(min(client.output.own.count * (responses.count - 1), 64 << 10)) }
      }
      if response.connection == .close { closes = true }
      responses.removeFirst()
    }
    responses.discardAnsweredTopics()
    if closes || (responses.isEmpty && closesForDraining(client)) { return client.closeWhenSent() }
    sendContinueIfDue(client)
    if !client.isWriteScheduled { client.scheduleWrite() }
    resumeRequests(client)
  }

  /// Sends `100 Continue` to a client that waits for it, after the responses to all earlier requests.
  @inline(__always) func sendContinueIfDue(_ client: Client) {
    // A body that is being published has reserved its own response already.
    guard responses.owesContinue, responses.count == (bodyPublisher == nil ? 0 : 1) else { return }
    responses.owesContinue = false
    HTTPResponseEncoder.continueResponse(into: &client.output.own)
    client.scheduleWrite()
  }

  /// A draining node closes a connection after its last pending response, unless more requests have arrived.
  @inline(__always) private func closesForDraining(_ client: Client) -> Bool {
    edge.isDraining && !isDeferring && client.undecodedBytes == 0
  }

  /// Leaves the states that wait for responses. Buffered input is decoded after the responses have been written.
  private func resumeRequests(_ client: Client) {
    switch state.phase {
    case .pipelineFull: if responses.isHalfEmpty { state.resume() }
    // The results of one batch can end the wait of thousands of requests.
    case .deferred: if responses.isEmpty { client.runInTurn { self.dispatchDeferred(client) } }
    case .inRoute: state.resume()
    case .inLastRoute, .closing: if responses.isEmpty { client.closesWhenSent = true }
    case .betweenRequests, .signingIn, .collectingBody, .discardingBody, .publishingBody, .storingBody: break
    }
  }

  func respondWithProblem(_ client: Client, _ sequence: UInt32, _ problem: Problem, as status: HTTPStatus? = nil) {
    record(problem, client)
    sendResponse(client, sequence) { options, buffer in append(problem, as: status, options, into: &buffer) { _ in } }
  }

  func append(
    _ problem: Problem, as status: HTTPStatus? = nil, _ options: ResponseOptions, into buffer: inout ByteBuffer,
    fields: (inout ByteBuffer) -> Void
  ) {
    http.append(problem, as: status, options, into: &buffer) { buffer in
      fields(&buffer)
      if problem.kind == .unauthorized { appendChallenge(into: &buffer) }
    }
  }
}
