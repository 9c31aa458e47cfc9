internal import Core
internal import EdgeKit
internal import HTTP
internal import ShardAPI
internal import Streams

/// Creates, extends and closes durable streams.
///
/// The edge checks only the form of a request. Whether the stream exists, is closed, or has seen this request before is
/// decided by the shard, in the order of its log. So each function writes first, and then turns the shard's outcome into
/// the response that the Durable Streams protocol prescribes.
///
/// A *producer* is a writer that numbers its requests, so that a retry is not appended twice. It raises its *epoch* when
/// it restarts, which locks out its earlier instance.
///
/// The closures use `unowned self`, because the pending call to the shard keeps the request alive.
extension StreamRequest {
  /// The messages of a request are stored all or none, so they must fit into one write to the shard.
  private func checkSize(of write: StreamWrite) throws(Problem) {
    guard write.fits(in: topic, sender: client.access.sender(on: topic), owner: client.owner) else {
      throw StreamWrite.tooLarge
    }
  }

  // MARK: Appending

  /// `POST`: appends data, closes the stream, or both.
  func append(_ headers: StreamHeaders, _ body: Bytes) {
    if body.isEmpty, !headers.closes {
      return respond(Problem(.badRequest, "The body is empty. Send data, or Stream-Closed: true to close the stream."))
    }
    if !body.isEmpty, headers.contentType.isEmpty {
      return respond(Problem(.badRequest, "Content-Type is missing. Send the type of the stream."))
    }
    var request = StreamWrite(StreamChange(.append, producer: headers.producer, sequence: headers.sequence))
    request.contentType = headers.contentType
    request.closes = headers.closes
    if let producer = headers.producer {
      // Producer names are chosen by clients. With the owner, one user cannot take over the producer of another.
      request.change.owner = client.account.messageOwner.bytes
      request.change.producer?.name = client.account.storedName(producer.name)
    }
    do { try request.add(body: body) } catch { return respond(error) }
    let isClosingOnly = request.messages.isEmpty
    // A JSON array is stored as one message for each element, so the body `[]` has none.
    if isClosingOnly, !body.isEmpty {
      return respond(Problem(.badRequest, "The array is empty. Send at least one message."))
    }
    do { try checkSize(of: request) } catch { return respond(error) }
    write(request, to: topic) { [unowned self] outcome in
      // The response needs the stream's next offset. In a fork, that offset also says how many forks deep the stream
      // is, which only the status knows. A writer may lack the permission to read, so the node asks in its own name.
      // If that fails, the client gets an error although its data is stored. As after a lost response, only a producer
      // can then retry without appending twice.
      findStatusAsNode(of: topic) { [unowned self] status in finishAppend(headers, isClosingOnly, outcome, status) }
    }
  }

  /// `status` is from after the write, so it can include the appends of others. It is nil if the stream has gone since.
  private func finishAppend(
    _ headers: StreamHeaders, _ isClosingOnly: Bool, _ outcome: PublishResult.Outcome, _ status: StreamStatus?
  ) {
    let end = status?.end ?? .start
    switch outcome {
    case .accepted(let offset, _), .duplicate(let offset, _):
      // The record that only closes a stream is no message, so the stream ends before it.
      let position = isClosingOnly ? end : StreamPosition(part: status?.ownPart ?? 0, offset: offset)
      // A producer gets 200 for new data and 204 for a retry, so that it can tell them apart. `duplicate` only
      // means that the edge has sent this write twice. The producer's own retry arrives as `alreadyAppended`, below.
      respond(headers.producer == nil || isClosingOnly ? .noContent : .ok, type: nil) { buffer in
        buffer.append(nextOffset: position)
        if headers.closes { buffer.appendStreamClosed() }
        if let producer = headers.producer { buffer.append(producer, lastSequence: producer.sequence) }
      }
    case .refused(let error):
      switch StreamRefusal(error) {
      case .alreadyAppended(let last):
        // A retry of a producer succeeds without appending again.
        respond(.noContent) { buffer in
          buffer.append(nextOffset: end)
          // Without a status, the stream has just expired. If this request closes it, its first attempt did so too.
          if status?.isClosed ?? headers.closes { buffer.appendStreamClosed() }
          if let producer = headers.producer { buffer.append(producer, lastSequence: last) }
        }
      case .closed:
        func fields(_ buffer: inout ByteBuffer) {
          buffer.append(nextOffset: end)
          buffer.appendStreamClosed()
        }
        // Closing twice is no error. A producer's retry would have been `alreadyAppended`, so its request is a new one.
        if isClosingOnly, headers.producer == nil {
          respond(.noContent, fields)
        } else {
          respond(Problem(ofWrite: error), fields)
        }
      case .deletedWithForks: respondToDeleted(status)
      case .newerEpoch(let epoch):
        respond(Problem(ofWrite: error)) {
          HTTPFieldEncoder.field("Producer-Epoch", decimal: Int(clamping: epoch), into: &$0)
        }
      case .sequenceGap(let expected):
        respond(Problem(ofWrite: error)) { buffer in
          HTTPFieldEncoder.field("Producer-Expected-Seq", decimal: Int(clamping: expected), into: &buffer)
          if let producer = headers.producer {
            HTTPFieldEncoder.field("Producer-Received-Seq", decimal: Int(producer.sequence), into: &buffer)
          }
        }
      default: respond(Problem(ofWrite: error))
      }
    }
  }

  // MARK: Creating

  /// `PUT`: creates the stream, or confirms that it exists.
  func create(_ headers: StreamHeaders, _ body: Bytes, url: String) {
    if let source = headers.forkedFrom { return fork(source, headers, body, url: url) }
    let type = headers.contentType.isEmpty ? StreamRequest.defaultType : headers.contentType
    let properties = StreamProperties(contentType: type, timeToLive: headers.timeToLive, expiresAt: headers.expiresAt)
    create(properties, beginningWith: [], headers, body) { [unowned self] status in respond(created: status, url: url) }
  }

  /// Creates the stream with the `first` messages, which a fork has, and those of the body. `then` runs only if the
  /// stream is new. In every other case, this function responds itself.
  func create(
    _ properties: StreamProperties, beginningWith first: [StreamMessage], _ headers: StreamHeaders, _ body: Bytes,
    then: @escaping (StreamStatus) -> Void
  ) {
    var request = StreamWrite(StreamChange(.create(properties)))
    request.contentType = properties.contentType
    request.closes = headers.closes
    request.messages = first
    // The stream counts against its creator's quota. A backend has none.
    request.change.owner = client.isServer ? Bytes() : client.account.messageOwner.bytes
    do {
      try request.add(body: body)
      try checkSize(of: request)
    } catch { return respond(error) }
    let count = UInt64(request.messages.count)
    writeCreation(request) { last in
      // The messages of one request have consecutive offsets that end at `last`, so the status needs no second call.
      let start = Offset(last.value - min(count, last.value))
      then(
        StreamStatus(properties: properties, isClosed: headers.closes, start: start, newest: count > 0 ? last : .zero))
    }
  }

  /// Writes the request, after removing what an earlier stream with this name has left. `then` receives the offset of
  /// the last record.
  private func writeCreation(_ request: StreamWrite, then: @escaping (Offset) -> Void) {
    write(request, to: topic) { [unowned self] outcome in
      switch outcome {
      case .accepted(let offset, _), .duplicate(let offset, _): then(offset)
      case .refused(StreamRefusal.alreadyExists(isSame: true).error): confirm()
      case .refused(StreamRefusal.expired.error): purge(before: request, then: then)
      case .refused(StreamRefusal.deletedWithForks.error):
        // A deleted stream keeps its name while a fork exists. Forks can be in other shards, so its own shard cannot
        // know whether they have gone too, and the edge must look.
        findStatusAsNode(of: topic) { [unowned self] status in
          findFork(of: topic, status) { [unowned self] exists in
            guard exists else { return purge(before: request, then: then) }
            respond(Problem(.conflict, Problem(StreamRefusal.deletedWithForks).detail))
          }
        }
      case .refused(let error): respond(Problem(ofWrite: error))
      }
    }
  }

  /// Removes what is left of the earlier stream, and tries the creation again.
  private func purge(before request: StreamWrite, then: @escaping (Offset) -> Void) {
    write(.purge, to: topic) { [unowned self] outcome in
      // Another request may have removed it first.
      if case .refused(let error) = outcome, StreamRefusal(error) != .notFound {
        return respond(Problem(ofWrite: error))
      }
      writeCreation(request, then: then)
    }
  }

  func respond(created status: StreamStatus, url: String) {
    respond(.created, type: status.properties?.contentType) { buffer in
      HTTPFieldEncoder.field("Location", text: url, into: &buffer)
      buffer.append(nextOffset: status.end)
      if status.isClosed { buffer.appendStreamClosed() }
    }
  }

  /// Responds to a `PUT` for a stream that exists with the same properties. That is no error, so a client can retry.
  private func confirm() {
    findStatusAsNode(of: topic) { [unowned self] status in
      guard let status, !status.isDeleted else {
        return respond(Problem(.unavailable, "This stream has just expired or been deleted. Send the request again."))
      }
      respond(existing: status)
    }
  }

  func respond(existing status: StreamStatus) {
    respond(.ok, type: status.properties?.contentType ?? StreamRequest.defaultType) { buffer in
      buffer.append(nextOffset: status.end)
      if status.isClosed { buffer.appendStreamClosed() }
    }
  }
}

extension ByteBuffer {
  fileprivate mutating func append(_ producer: StreamProducer, lastSequence: UInt64) {
    HTTPFieldEncoder.field("Producer-Epoch", decimal: Int(producer.epoch), into: &self)
    HTTPFieldEncoder.field("Producer-Seq", decimal: Int(clamping: lastSequence), into: &self)
  }
}
