internal import Core
internal import HTTP
internal import Reading

/// An event stream whose response has not begun, because its topics may be closed.
///
/// An `EventSource` reconnects when its stream ends, whatever the reason. Only the status 204 tells it that nothing follows. So the node finds out
/// first whether there is anything to send.
struct StartingStream {
  var format: EventFormat
  var options: ResponseOptions
  var presence: PresenceOptions

  /// After this time, the response begins without an answer of the shards.
  static let longestWait = TimeSpan.milliseconds(500)
}

extension HTTPSession {
  /// Begins the response. From now on, the returned protocol serves the connection.
  func startStream(_ connection: Connection) -> any ClientProtocol {
    guard let stream = startingStream else { preconditionFailure("the connection has no stream that could begin") }
    startingStream = nil
    EventStreamProtocol.begin(stream.format, stream.options, connection)
    edge.clearTimer(connection)
    connection.changeExtras { $0.input.removeAll(keepingCapacity: false) }
    edge.presence.apply(stream.presence, connection)
    return connection.client
  }

  /// A client that starts at the newest message only learns where that is. So the response begins then, unless no message can follow.
  func announceStart(_ reader: Reader, _ connection: Connection) {
    guard startingStream != nil, reader.isResolved, !reader.hasAnnouncedStart, !edge.fanout.areClosed(reader.filters) else { return }
    startStream(connection).handle(.mayStart, of: reader, connection)
  }

  /// The reader has found nothing to send yet.
  func startedStreamCaughtUp(_ reader: Reader, _ connection: Connection) {
    guard let stream = startingStream, edge.fanout.areClosed(reader.filters) else {
      return startStream(connection).handle(.caughtUp, of: reader, connection)
    }
    startingStream = nil
    isPaused = false
    edge.reading.release(reader, of: connection)
    connection.reader = nil
    edge.setTimer(connection, after: edge.settings.idleTimeout)
    let sequence = reserveResponse(stream.options)
    sendResponse(connection, sequence) { options, buffer in
      edge.http.appendResponse(.noContent, "text/event-stream", UnsafeRawBufferPointer(start: nil, count: 0), options, into: &buffer) {
        HTTPFieldEncoder.field("Cache-Control", "no-store", into: &$0)
      }
    }
    if !connection.isClosed { edge.resumeReading(connection) }
  }
}
