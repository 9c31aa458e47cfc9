internal import Core
internal import Feeds
internal import HTTP
internal import JSON
internal import Security

/// The Durable Streams protocol: another view of the same topics. What is written here is read over every other protocol, and the reverse.
extension HTTPSession {
  func handleStream(_ connection: Connection, _ options: ResponseOptions, body: RawSpan) {
    let span = headSpan
    let response = reserveResponse(options)
    var name = ByteBuffer()
    guard let path = StreamPath.topic(in: head.path, span), PercentCoding.decode(path, in: span, into: &name) else {
      return respondWithProblem(connection, response, Problem(.badRequest, "The stream in the path has invalid percent-encoding."))
    }
    let request = StreamRequest(self, connection, response: response, topic: name.freeze())
    streamRequest = request
    isPaused = true
    if let problem = request.topic.withUnsafeBytes(Topic.validationError) {
      return request.respond(Problem(.badRequest, "Invalid name of a stream: \(problem.description)."))
    }
    if let problem = streamAccessProblem(request.topic, connection) { return request.respond(problem) }
    switch head.method {
    case .get:
      var query = StreamQuery(head.query, span)
      query.knownTags = head.first(.ifNoneMatch).map { span.text($0) }
      request.get(query, options)
    case .head: request.describe()
    case .delete: request.delete(isForced: StreamQuery(head.query, span).isForced)
    default:
      switch StreamHeaders.read(head, span) {
      case .failure(let problem): request.respond(problem)
      case .success(let headers):
        let body = Bytes(copying: body)
        if head.method == .post { return request.append(headers, body) }
        if let source = headers.forkedFrom, !connection.allows(.subscribe, source) {
          return request.respond(connection.accessProblem("You may not read the stream that you want to fork."))
        }
        request.create(headers, body, url: streamURL(connection))
      }
    }
  }

  private func streamAccessProblem(_ topic: Bytes, _ connection: Connection) -> Problem? {
    if head.method == .get || head.method == .head {
      return connection.allows(.subscribe, topic) ? nil : connection.accessProblem("You may not read this stream.")
    }
    if topic.withUnsafeBytes(Topic.isSystem) { return Problem(.forbidden, "Names that begin with '$' are reserved for the system.") }
    guard connection.allows(.publish, topic) else { return connection.accessProblem("You may not write to this stream.") }
    // The messages of other requests are counted when their number is known.
    return connection.rateProblem(publishing: head.method == .delete ? 1 : 0)
  }

  /// The address of the stream, as the client knows it.
  private func streamURL(_ connection: Connection) -> String {
    let scheme = head.first(.xForwardedProto).map { headSpan.text($0) } ?? (edge.host.isEncrypted(connection.socket) ? "https" : "http")
    return "\(scheme)://\(head.authority.map { headSpan.text($0) } ?? "localhost")\(headSpan.text(head.path))"
  }
}

// MARK: - Metadata

extension StreamRequest {
  /// The type of data that was published without a type.
  static let defaultType = Bytes("application/octet-stream")

  /// Finds the status of this stream. If it does not exist, the request ends.
  func requireStatus(then: @escaping (StreamStatus) -> Void) {
    findStatus(of: topic) { [unowned self] status in
      guard let status else { return respond(Problem(StreamRefusal.notFound)) }
      if status.isDeleted { respondToDeleted(status) } else { then(status) }
    }
  }

  /// `HEAD`: the properties of the stream, without its data.
  func describe() {
    requireStatus { [unowned self] status in
      guard let properties = status.properties else {
        return readNewestType(status) { [unowned self] type in respond(describing: status, type: type) }
      }
      respond(describing: status, type: properties.contentType)
    }
  }

  /// Finds the type of the newest message.
  func readNewestType(_ status: StreamStatus, then: @escaping (Bytes) -> Void) {
    guard status.newest > status.start else { return then(StreamRequest.defaultType) }
    read(topic, after: Offset(status.newest.value - 1), maximumBytes: 1) { then($0.firstContentType ?? StreamRequest.defaultType) }
  }

  private func respond(describing status: StreamStatus, type: Bytes) {
    respond(.ok, type: type) { buffer in
      buffer.append(nextOffset: status.end)
      if status.isClosed { buffer.appendStreamClosed() }
      if let seconds = status.properties?.timeToLive { HTTPFieldEncoder.field("Stream-TTL", decimal: Int(seconds), into: &buffer) }
      if let expiry = status.properties?.expiresAt { HTTPFieldEncoder.field("Stream-Expires-At", text: expiry.timestamp, into: &buffer) }
    }
  }

  // MARK: Deleting

  /// `DELETE`: deletes the data immediately. The name stays reserved while the stream has forks, unless the request is forced.
  func delete(isForced: Bool) {
    findStatus(of: topic) { [unowned self] status in
      guard let status else { return respond(Problem(StreamRefusal.notFound)) }
      if status.isDeleted { return isForced ? freeName() : respondToDeleted(status) }
      write(.delete, to: topic) { [unowned self] outcome in
        if case .refused(let error) = outcome { return respond(Problem(error)) }
        if isForced { freeName() } else { respond(.noContent) }
      }
    }
  }

  private func freeName() {
    write(.purge, to: topic) { [unowned self] outcome in
      // A stream without forks has left nothing to remove.
      if case .refused(let error) = outcome, error != .streamRefused(.notFound) { respond(Problem(error)) } else { respond(.noContent) }
    }
  }
}

extension ReadReply.Page {
  /// Passes the first record to `body`. Returns nil if there is none.
  func withFirstRecord<R>(_ body: (RecordView) -> R) -> R? {
    pieces.first { !$0.isEmpty }?.withUnsafeBytes { body(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped)) }
  }

  /// The type of the first message; nil if there is none.
  var firstContentType: Bytes? { withFirstRecord { $0.contentType.isEmpty ? StreamRequest.defaultType : Bytes(copying: $0.contentType) } }
}
