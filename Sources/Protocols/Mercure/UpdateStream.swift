internal import Core
internal import EdgeKit
internal import HTTP
internal import HTTPServer
internal import SSE
internal import ShardAPI

/// The endless response to a subscriber. It keeps no state, so all of them share one object.
final class UpdateStream: ClientProtocol {
  let profile: ClientProfile
  let format: EventFormat
  private let isChunked: Bool

  init(_ registry: Registry, isChunked: Bool) {
    let transport = registry.transport("mercure")
    profile = ClientProfile(transport, traits: .discardsInput)
    format = registry.addFormat(UpdateEncoder(registry.edge, isChunked: isChunked), of: transport)
    self.isChunked = isChunked
  }

  /// `lastEventID` tells a subscriber that resumes after which update it continues.
  func begin(_ request: Request, lastEventID: Bytes? = nil) {
    request.beginStream { buffer in
      HTTPResponseEncoder.contentType("text/event-stream", into: &buffer)
      HTTPFieldEncoder.field("Cache-Control", "private, no-cache, no-store", into: &buffer)
      HTTPFieldEncoder.field("Incremental", "?1", into: &buffer)
      request.options.appendCrossOrigin(exposing: "Last-Event-ID, Mercure-Last-Event-ID", into: &buffer)
      guard let lastEventID else { return }
      HTTPFieldEncoder.field("Last-Event-ID", bytes: lastEventID.bytes, into: &buffer)
      HTTPFieldEncoder.field("Mercure-Last-Event-ID", bytes: lastEventID.bytes, into: &buffer)
    }
    guard !request.options.isHead else { return request.client.closeWhenSent() }
    request.client.speak(self)
    request.client.markConnected()
    // Some proxies and browsers pass on the head only with the first bytes of the body.
    request.client.write(asChunk: isChunked) { $0.append(":\n") }
  }

  /// Sets the last event ID of a client without an event.
  func send(id: Bytes, to client: Client) {
    client.write(asChunk: isChunked) { buffer in
      buffer.append(line: "id: ", id.bytes)
      buffer.append("\n")
    }
  }

  private func askToReconnect(_ client: Client) {
    let delay = client.context.reconnectMilliseconds()
    client.write(asChunk: isChunked) { SSEEncoder.append(retryMilliseconds: delay, into: &$0) }
    client.closeWhenSent()
  }

  func receive(_ input: inout MutableRawSpan, from client: Client) -> Int { input.byteCount }
  func isInputPaused(_ client: Client) -> Bool { false }

  func handle(_ event: ClientEvent, _ client: Client) {
    switch event {
    case .drain: askToReconnect(client)
    case .closing: if isChunked { HTTPChunkEncoder.lastChunk(into: &client.output.own) }
    default: client.handleByDefault(event)
    }
  }
}

/// Encodes updates as server-sent events. Mercure has no event for a gap, so a subscriber with a gap is disconnected,
/// and the headers of its next response report the gap.
private final class UpdateEncoder: EventEncoder {
  let hasHeartbeats = true
  let endsWithTopics = false
  private unowned let edge: EdgeContext
  private let isChunked: Bool

  init(_ edge: EdgeContext, isChunked: Bool) {
    self.edge = edge
    self.isChunked = isChunked
  }

  func appendMessage(
    _ record: RecordSpan, _ shard: ShardID, at time: WallTime, isCurrent: Bool, into buffer: inout ByteBuffer
  ) {
    buffer.append(asChunk: isChunked) { buffer in
      // Other protocols can publish any properties, so a line break in one must not become a field.
      let type = record.type
      if !type.isEmpty, EventType.isOneLine(type) { buffer.append(line: "event: ", type) }
      MessageProperties.forEachValue(named: Update.Property.retry, in: record) {
        if Update.isDelay($0) { buffer.append(line: "retry: ", $0) }
      }
      if !record.isUnstored { appendID(of: record, shard, into: &buffer) }
      if record.flags.contains(.text) {
        return SSEEncoder.append(data: record.payload, into: &buffer)
      }
      buffer.append("data: ")
      Base64.append(encoded: record.payload, into: &buffer)
      buffer.append("\n\n")
    }
  }

  private func appendID(of record: RecordSpan, _ shard: ShardID, into buffer: inout ByteBuffer) {
    let start = buffer.count
    MessageProperties.forEachValue(named: Update.Property.id, in: record) {
      if EventID.isOfPublisher($0) { buffer.append(line: "id: ", $0) }
    }
    guard buffer.count == start else { return }
    buffer.append("id: ")
    EventID.append(edge.shardMap.position(shard, record.offset), in: edge.settings.cluster, into: &buffer)
    buffer.append("\n")
  }

  func appendHeartbeat(_ positions: [Position]?, into buffer: inout ByteBuffer) {
    buffer.append(asChunk: isChunked) { $0.append(":\n") }
  }
}

extension ByteBuffer {
  fileprivate mutating func append(line start: StaticString, _ value: RawSpan) {
    append(start)
    append(value)
    append("\n")
  }
}
