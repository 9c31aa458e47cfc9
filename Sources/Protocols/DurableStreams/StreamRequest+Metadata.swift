internal import Core
internal import EdgeKit
internal import HTTP
internal import ShardAPI
internal import Streams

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
    read(topic, after: Offset(status.newest.value - 1), maximumBytes: 1) {
      then($0.firstContentType ?? StreamRequest.defaultType)
    }
  }

  private func respond(describing status: StreamStatus, type: Bytes) {
    respond(.ok, type: type) { buffer in
      buffer.append(nextOffset: status.end)
      if status.isClosed { buffer.appendStreamClosed() }
      if let seconds = status.properties?.timeToLive {
        HTTPFieldEncoder.field("Stream-TTL", decimal: Int(seconds), into: &buffer)
      }
      if let expiry = status.properties?.expiresAt {
        HTTPFieldEncoder.field("Stream-Expires-At", text: expiry.timestamp, into: &buffer)
      }
    }
  }

  // MARK: Deleting

  /// `DELETE`: deletes the data immediately. The name stays reserved while the stream has forks, unless the request is
  /// forced.
  func delete(isForced: Bool) {
    findStatusAsNode(of: topic) { [unowned self] status in
      // The protocol demands 404 for a stream that has expired, but its messages can still be on the disks.
      guard let status else { return eraseExpired { [unowned self] in respond(Problem(StreamRefusal.notFound)) } }
      // Stop before the audit event. This request changes nothing, so no limit would stop a client from filling the log
      // with such events.
      if status.isDeleted, !isForced { return respondToDeleted(status) }
      // Record the command before the write, because the outcome is never handled if the client disconnects.
      client.recordCommand("delete topic \(topic.text)")
      if status.isDeleted { return freeName() }
      write(.delete, to: topic) { [unowned self] outcome in
        if case .refused(let error) = outcome { return respond(Problem(ofWrite: error, hasMessages: false)) }
        if isForced { freeName() } else { respond(.noContent) }
      }
    }
  }

  private func freeName() {
    write(.purge, to: topic) { [unowned self] outcome in
      // A stream without forks has left nothing to remove.
      if case .refused(let error) = outcome, StreamRefusal(error) != .notFound {
        respond(Problem(ofWrite: error, hasMessages: false))
      } else {
        respond(.noContent)
      }
    }
  }
}

extension ReadReply.Page {
  /// Passes the first record to `body`. Returns nil if there is none.
  func withFirstRecord<R>(_ body: (RecordView) -> R) -> R? {
    pieces.first { !$0.isEmpty }?.withUnsafeBytes { body(RecordView(trusting: $0.baseAddress.unsafelyUnwrapped)) }
  }

  /// The type of the first message; nil if there is none.
  var firstContentType: Bytes? {
    withFirstRecord { $0.contentType.isEmpty ? StreamRequest.defaultType : Bytes(copying: $0.contentType) }
  }
}
