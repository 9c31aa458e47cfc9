public import Core
public import Feeds
internal import HTTP
internal import JSON
internal import SSE

extension EdgeReactor {
  // MARK: Responses of the node

  /// Sends a response that the node has prepared.
  public func respond(to ticket: Ticket, type: StaticString, _ body: Bytes) {
    resumeRequest(ticket) { connection, session, sequence in
      session.sendResponse(connection, sequence) { options, buffer in
        body.withUnsafeBytes {
          http.appendResponse(.ok, type, $0, options, into: &buffer) { HTTPFieldEncoder.field("Cache-Control", "no-store", into: &$0) }
        }
      }
    }
  }

  /// Sends the cluster's status.
  public func respond(to ticket: Ticket, status: Bytes) {
    guard let connection = connection(of: ticket) else { return }
    guard let topics = try? StatusTopics(in: status) else { return respond(to: ticket, .unavailable("A node has sent a report that is not JSON.")) }
    respond(to: ticket, type: "application/json", topics.status(for: connection.access.permissions))
  }

  /// Sends the result of an admin command.
  public func respond(to ticket: Ticket, _ answer: AdminCommandResult) {
    resumeRequest(ticket) { connection, session, sequence in
      switch answer {
      case .accepted(let body):
        session.sendResponse(connection, sequence) { options, buffer in
          body.withUnsafeBytes { http.appendResponse(.accepted, "application/json", $0, options, into: &buffer) { _ in } }
        }
      case .unknownNode(let reason): session.respondWithProblem(connection, sequence, Problem(.notFound, reason))
      case .conflict(let reason): session.respondWithProblem(connection, sequence, Problem(.conflict, reason))
      case .unavailable(let reason): session.respondWithProblem(connection, sequence, Problem(.unavailable, reason))
      }
    }
  }

  /// Completes a request that waited for the node, and resumes reading. The client may have disconnected.
  func resumeRequest(_ ticket: Ticket, _ answer: (Connection, HTTPSession, _ sequence: UInt32) -> Void) {
    guard let connection = connection(of: ticket), let session = connection.client as? HTTPSession else { return }
    session.isPaused = false
    answer(connection, session, ticket.number)
    if !connection.isClosed { resumeReading(connection) }
  }

  /// Whether clients on this reactor are subscribed to the status.
  public var hasStatusSubscribers: Bool { !http.statusSubscribers.isEmpty }

  /// Sends the status to its subscribers. A slow subscriber is skipped, because the next status replaces this one.
  public func publishStatus(_ status: Bytes) {
    // `GET /v1/cluster` reports a status that cannot be read.
    guard let topics = try? StatusTopics(in: status) else { return }
    var bodies: [ObjectIdentifier: Bytes] = [:]
    http.statusSubscribers.removeAll { key in
      guard let connection = connections[key], let stream = connection.client as? EventStreamProtocol else { return true }
      if connection.output.isEmpty {
        let body = bodies[ObjectIdentifier(connection.access)] ?? topics.status(for: connection.access.permissions)
        bodies[ObjectIdentifier(connection.access)] = body
        connection.write(as: stream.format) { buffer in body.withUnsafeBytes { SSEEncoder.append(data: $0, into: &buffer) } }
      }
      return false
    }
  }

  /// Sends the values that the node has collected to the subscribers of `$SYS/…`.
  public func publishSysTopics(_ values: SysTopicValues) { mqtt.systemTopics.publish(values) }
}

/// The result of an admin command.
public enum AdminCommandResult: Sendable {
  /// The command was accepted and is being carried out. Contains the response as a JSON object.
  case accepted(Bytes)
  case unknownNode(String)
  case conflict(String)
  case unavailable(String)
}

extension HTTPSession {
  /// Forwards a request to the node, which responds later through `respond(to:type:_:)` or `respond(to:_:)`.
  func respondFromNode(_ connection: Connection, _ options: ResponseOptions, _ ask: (ResponseTicket) -> Void) {
    responseSequence = reserveResponse(options)
    isPaused = true
    ask(ResponseTicket(edge: edge.id, ticket: edge.ticket(responseSequence, of: connection)))
  }

  /// `GET /v1/cluster/events`: sends the status immediately, then every second and whenever it changes.
  func subscribeToStatus(_ connection: Connection, _ options: ResponseOptions) {
    EventStreamProtocol.begin(head.minorVersion == 0 ? .sseUntilClose : .sse, options, connection)
    if options.isHead { return edge.closeWhenSent(connection) }
    edge.setTimer(connection, after: edge.settings.heartbeat)
    edge.http.statusSubscribers.append(connection.key)
    edge.nodeServices.status(for: ResponseTicket(edge: edge.id, ticket: Ticket.none))
  }

  func respondWithReadiness(_ connection: Connection, _ options: ResponseOptions) {
    if let reason = edge.nodeServices.notReadyReason {
      respondWithProblem(connection, reserveResponse(options), Problem(.unavailable, reason))
    } else {
      respond(connection, options, .ok, "text/plain; charset=utf-8", "ready\n")
    }
  }

  /// `GET /readyz/cluster`: responds when a broker can be stopped safely, or when `wait` is over.
  func respondWithMaintenanceReadiness(_ connection: Connection, _ options: ResponseOptions) {
    var seconds = 0
    let problem = ReadParameters.pairs(of: head.query, in: headSpan) { name, value in
      guard name == "wait" else { return Problem(.badRequest, "Unknown parameter '\(name.prefix(64))'. Only wait is supported.") }
      guard let wanted = Int(value.hasSuffix("s") ? String(value.dropLast()) : value), (0...RequestLimits.maintenanceWaitSeconds).contains(wanted)
      else { return Problem(.badRequest, "wait must be a number of seconds from 0 to \(RequestLimits.maintenanceWaitSeconds).") }
      seconds = wanted
      return nil
    }
    if let problem { return respondWithProblem(connection, reserveResponse(options), problem) }
    respondFromNode(connection, options) { edge.nodeServices.maintenanceReadiness(for: $0, within: .seconds(seconds)) }
  }

  func respondWithWebPage(_ connection: Connection, _ options: ResponseOptions, _ page: WebPage) {
    let shared = edge.http.body(of: page)
    let bytes = shared.bytes
    let tag = "\"\(edge.settings.version)-\(CRC32C.of(bytes.bytes))\""
    let known =
      head.first(.ifNoneMatch).map { HTTPService.containsTag(headSpan.text($0), String(tag.dropFirst().dropLast())) } ?? false
    let sequence = reserveResponse(options)
    sendResponse(connection, sequence, body: known || options.isHead ? nil : shared) { options, buffer in
      var options = options
      // The body follows from memory that all clients share.
      options.isHead = true
      bytes.withUnsafeBytes { body in
        edge.http.appendResponse(
          known ? .notModified : .ok, page.type,
          known ? UnsafeRawBufferPointer(start: nil, count: 0) : body, options, into: &buffer
        ) { buffer in
          HTTPFieldEncoder.field("ETag", text: tag, into: &buffer)
          HTTPFieldEncoder.field("Cache-Control", "no-cache", into: &buffer)
          HTTPFieldEncoder.field("X-Content-Type-Options", "nosniff", into: &buffer)
          guard page == .index else { return }
          HTTPFieldEncoder.field("X-Frame-Options", "DENY", into: &buffer)
          HTTPFieldEncoder.field("Content-Security-Policy", text: WebPage.policy, into: &buffer)
          HTTPFieldEncoder.field("Referrer-Policy", "no-referrer", into: &buffer)
        }
      }
    }
  }

  func respondWithEcho(_ connection: Connection, _ options: ResponseOptions, body: RawSpan) {
    let sequence = reserveResponse(options)
    let type = head.first(.contentType)
    sendResponse(connection, sequence) { options, buffer in
      HTTPResponseEncoder.start(.ok, date: edge.http.date(), into: &buffer)
      if let type {
        HTTPFieldEncoder.field("Content-Type", bytes: headSpan.extracting(type), into: &buffer)
      } else {
        HTTPResponseEncoder.contentType("application/octet-stream", into: &buffer)
      }
      HTTPResponseEncoder.contentLength(body.byteCount, into: &buffer)
      HTTPResponseEncoder.connection(options.connection, into: &buffer)
      options.appendCrossOrigin(into: &buffer)
      HTTPResponseEncoder.end(into: &buffer)
      if !options.isHead { buffer.append(body) }
    }
  }

  func respondToPreflight(_ connection: Connection, _ options: ResponseOptions) {
    let sequence = reserveResponse(options)
    sendResponse(connection, sequence) { options, buffer in
      edge.http.appendResponse(.noContent, "text/plain", UnsafeRawBufferPointer(start: nil, count: 0), options, into: &buffer) { buffer in
        HTTPFieldEncoder.field("Access-Control-Allow-Methods", "GET, HEAD, POST, PUT, DELETE, QUERY", into: &buffer)
        HTTPFieldEncoder.field(
          "Access-Control-Allow-Headers",
          """
          Authorization, Content-Type, Accept, Cache-Control, Idempotency-Key, If-Match, If-None-Match, Last-Event-ID, Tidings-Ack, Tidings-Close, \
          Tidings-Event, Tidings-Lease, Tidings-Split, Tidings-TTL, Stream-Closed, Stream-Expires-At, Stream-Fork-Offset, Stream-Fork-Sub-Offset, \
          Stream-Forked-From, Stream-Seq, Stream-TTL, Producer-Epoch, Producer-Id, Producer-Seq
          """,
          into: &buffer)
        HTTPFieldEncoder.field("Access-Control-Max-Age", decimal: 600, into: &buffer)
      }
    }
  }

  func respondToOptions(_ connection: Connection, _ options: ResponseOptions, _ allow: String) {
    let sequence = reserveResponse(options)
    sendResponse(connection, sequence) { options, buffer in
      edge.http.appendResponse(.noContent, "text/plain", UnsafeRawBufferPointer(start: nil, count: 0), options, into: &buffer) {
        HTTPFieldEncoder.field("Allow", text: allow, into: &$0)
      }
    }
  }
}
