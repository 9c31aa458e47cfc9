internal import Core
internal import EdgeKit
internal import HTTP
internal import JSON
internal import Security
internal import ShardAPI

/// The parsed headers of the last publish, which are reused for later requests with identical headers.
struct RepeatablePublish {
  let pattern: HTTPRequestPattern
  let headers: PublishHeaders
  let options: ResponseOptions
}

extension HTTPSession {
  func publishFinished(_ number: UInt32, _ shard: ShardID, _ outcome: PublishResult.Outcome, _ client: Client) {
    guard let index = responses.index(of: number) else {
      if continueBody(after: outcome, number, shard, client) { return }
      guard let awaited = awaitedPublishes.first(where: { Int(number &- $0.first) < $0.count }) else { return }
      if !awaited.then(Int(number &- awaited.first), shard, outcome) {
        awaitedPublishes.removeAll { $0.first == awaited.first }
      }
      return
    }
    // A fast path for pipelined publishes, most of which need only their response. The first result of the turn has
    // done the remaining work; see `sendReadyResponses`.
    if index == 0, case .accepted(let offset, let time) = outcome, responses.count > 1,
      case .waiting = responses[1].state, client.isWriteScheduled, acceptsRequests
    {
      appendPublishResponse(responses[0], Position(shard, offset), time, isDuplicate: false, client)
      return responses.removeFirst()
    }
    switch outcome {
    case .accepted(let offset, let time):
      responses.markPublished(at: index, shard, offset, time, isDuplicate: false)
    case .duplicate(let offset, let time):
      responses.markPublished(at: index, shard, offset, time, isDuplicate: true)
    case .refused(let refusal): return respondWithProblem(client, number, Problem(ofPublish: refusal))
    }
    if index == 0 { sendReadyResponses(client) }
  }

  /// Whether no request waits for the earlier responses, so that sending one of them changes no state.
  @inline(__always) private var acceptsRequests: Bool {
    switch state.phase {
    case .betweenRequests, .collectingBody: true
    default: false
    }
  }

  @inline(always) func appendPublishResponse(
    _ response: ResponseQueue.Entry, _ position: Position, _ time: WallTime, isDuplicate: Bool, _ client: Client
  ) {
    responses.topics.withUnsafeBytes {
      http.appendPublishResponse(
        $0.slice(response.topic), position, time, isDuplicate: isDuplicate,
        responses.options(of: response), into: &client.output.own)
    }
  }

  /// `POST` and `PUT /v1/topics/{topic}`. It allocates no objects, unless the message has properties.
  func publish(_ client: Client, _ options: ResponseOptions, body: RawSpan) {
    let topicStart = responses.topics.count
    var headers = PublishHeaders(isRetained: head.method == .put)
    let properties: MessageProperties
    do throws(Problem) {
      try decodeTopic()
      try headers.parse(&head, headSpan, http)
      properties = try MessageProperties(head.fields, headSpan)
    } catch {
      return refusePublish(error, topic: topicStart..<responses.topics.count, options, client)
    }
    guard properties.isEmpty else {
      // Properties differ from one request to the next, so there is nothing to repeat.
      _ = enqueue(body, topic: topicStart..<responses.topics.count, headers, properties, options, client, edge)
      return
    }
    lastPublish = HTTPRequestPattern(head, fixedPathBytes: Router.topicsPath.utf8CodeUnitCount).map {
      RepeatablePublish(pattern: $0, headers: headers, options: options)
    }
    _ = enqueue(body, topic: topicStart..<responses.topics.count, headers, nil, options, client, edge)
  }

  /// Publishes the requests at the start of `input` that have the same headers as the last one. Returns the number of
  /// consumed bytes.
  func publishRepeated(_ input: RawSpan, _ client: Client) -> Int {
    let edge = edge
    guard let last = lastPublish, !edge.isDraining, wasAccessEnforced == edge.isAccessEnforced,
      !wasAccessEnforced || edge.signIns.isCurrent(client.access)
    else { return 0 }
    let pattern = last.pattern
    let headers = last.headers
    let options = last.options
    var offset = 0
    // A topic is decoded once for all requests in a row that have it.
    var known: (path: Range<Int>, topic: Range<Int>)?
    while true {
      let rest = input.extracting(offset..<input.byteCount)
      guard let (path, body) = decoder.match(pattern, of: headSpan, in: rest) else { break }
      let pathInInput = offset + path.lowerBound..<offset + path.upperBound
      offset += body.upperBound
      edge.counters.requests += 1
      var isValid = true
      let topic: Range<Int>
      if let known,
        input.extracting(known.path).isEqual(to: input.extracting(pathInInput))
      {
        topic = known.topic
      } else {
        let topicStart = responses.topics.count
        // The edge checks the topic itself.
        if !PercentCoding.decode(path, in: rest, into: &responses.topics) {
          refusePublish(Self.invalidEncoding, topic: topicStart..<responses.topics.count, options, client)
          isValid = false
        }
        topic = topicStart..<responses.topics.count
        known = (pathInInput, topic)
      }
      let isWaiting = isValid && enqueue(rest.extracting(body), topic: topic, headers, nil, options, client, edge)
      if responses.isFull {
        pauseForFullPipeline()
        break
      }
      // After an immediate response, the caller checks whether the client accepts more.
      if !isWaiting { break }
    }
    return offset
  }

  private func refusePublish(_ problem: Problem, topic: Range<Int>, _ options: ResponseOptions, _ client: Client) {
    edge.counters.publishErrors += 1
    let problem = client.recorded(problem, topic: Bytes(copying: responses.topics.bytes.extracting(topic)))
    respondWithProblem(client, reserveResponse(options), problem)
  }

  /// Returns whether the response waits for the shard.
  @inline(__always) private func enqueue(
    _ body: RawSpan, topic: Range<Int>, _ headers: PublishHeaders, _ properties: MessageProperties?,
    _ options: ResponseOptions, _ client: Client, _ edge: EdgeContext
  ) -> Bool {
    let sequence = reserveResponse(edge.requestNumbers.next(), options, topic: topic)
    do {
      let head = headSpan
      var message = NewMessage(
        topic: responses.topics.bytes.extracting(topic), type: head.extracting(headers.type),
        contentType: head.extracting(headers.contentType), key: head.extracting(headers.key), payload: body)
      message.expectedHead = headers.version?.head
      message.expectsValue = headers.version?.expectsValue == true
      if headers.isRetained { message.draft.flags.insert(.retain) }
      if !headers.isStored { message.draft.flags.insert(.unstored) }
      message.draft.timeToLiveMilliseconds = headers.timeToLive
      let hasMessage = headers.isRetained || !body.isEmpty || !headers.type.isEmpty
      if headers.closesTopic { message.draft.close(hasMessage: hasMessage) }
      if let lease = headers.lease { message.draft.renew(lease, hasMessage: hasMessage) }
      message.draft.flags.formUnion(RecordFlags(payload: body, isJSON: headers.isJSON))
      if headers.wantsCommit { message.number = sequence }
      if let properties { try client.publish(&message, with: properties) } else { try client.publish(&message) }
    } catch {
      respondWithProblem(client, sequence, error)
      return false
    }
    if headers.wantsCommit { return true }
    respondAtOnce(sequence, client)
    return false
  }

  private func respondAtOnce(_ sequence: UInt32, _ client: Client) {
    sendResponse(client, sequence) { options, buffer in
      Bytes.object { $0.member("accepted", true) }.withUnsafeBytes {
        http.appendResponse(.accepted, "application/json", $0, options, into: &buffer) { _ in }
      }
    }
  }

  /// `DELETE /v1/topics/{topic}`: publishes a message that clears the current value.
  func clearValue(_ request: Request) throws(Problem) {
    let topicStart = responses.topics.count
    var headers = PublishHeaders()
    try decodeTopic()
    try headers.parse(&head, headSpan, http)
    let properties = try request.properties()
    let topic = topicStart..<responses.topics.count
    let name = Bytes(copying: responses.topics.bytes.extracting(topic))
    let span = headSpan
    var message = NewMessage(topic: name.bytes, key: span.extracting(headers.key), payload: RawSpan())
    message.expectedHead = headers.version?.head
    message.expectsValue = headers.version?.expectsValue == true
    message.draft.flags = [.clear, .text]
    message.number = request.number
    if !headers.isStored { message.draft.flags.insert(.unstored) }
    if headers.closesTopic { message.draft.close(hasMessage: true) }
    try request.client.publish(&message, with: properties)
    responses.setTopicOfLast(topic)
  }

  /// Decodes the topic in the path, and appends it to the `topics` of the queue.
  func decodeTopic() throws(Problem) {
    let start = responses.topics.count
    let path = head.path.dropFirst(Router.topicsPath.utf8CodeUnitCount)
    guard PercentCoding.decode(path, in: headSpan, into: &responses.topics) else { throw Self.invalidEncoding }
    let error = responses.topics.withBytes { Topic.validationError($0.extracting(start..<$0.byteCount)) }
    if let error { throw Problem(.badRequest, "Invalid topic: \(error.description).") }
  }

  private static var invalidEncoding: Problem {
    Problem(.badRequest, "The topic in the path has invalid percent-encoding.")
  }
}
